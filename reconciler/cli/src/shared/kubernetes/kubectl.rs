//! Reads objects with kubectl, which knows every kind of credential and proxy.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use rendezvip_agent::system::foreign_text;
use rendezvip_types::failure::Failure;

/// The user's kubectl.
pub(crate) struct Kubectl {
    kubeconfig: Option<PathBuf>,
}

/// Why kubectl gave no list.
pub enum Error {
    NotInstalled,
    Failed(String),
}

impl Kubectl {
    pub(crate) fn new(kubeconfig: Option<&Path>) -> Self {
        Self { kubeconfig: kubeconfig.map(Path::to_owned) }
    }

    fn command(&self) -> Command {
        let mut command = Command::new("kubectl");
        if let Some(path) = &self.kubeconfig {
            command.arg("--kubeconfig").arg(path);
        }
        command
    }

    /// The output of a command in a pod, whatever its exit code. Without any, kubectl's complaint.
    pub(crate) fn exec(
        &self,
        namespace: &str,
        pod: &str,
        words: &[&str],
    ) -> Result<Vec<u8>, String> {
        let mut command = self.command();
        command.args(["exec", "--namespace", namespace, pod, "--"]).args(words);
        let output = command.output().map_err(|error| format!("cannot run kubectl: {error}"))?;
        if output.stdout.is_empty() {
            return Err(foreign_text::filtered(&output.stderr, &[]).trim().to_owned());
        }
        Ok(output.stdout)
    }

    /// The objects that `kubectl get` lists. kubectl keeps stdin and stderr, because a credential
    /// plugin may ask the user to log in.
    pub(crate) fn list(&self, arguments: &[&str]) -> Result<Vec<Value>, Error> {
        let mut command = self.command();
        command.arg("get").args(arguments).arg("--output=json");
        let output = match command.stdin(Stdio::inherit()).stderr(Stdio::inherit()).output() {
            Ok(output) => output,
            Err(error) if error.kind() == ErrorKind::NotFound => return Err(Error::NotInstalled),
            Err(error) => return Err(Error::Failed(format!("cannot run kubectl: {error}"))),
        };
        let mut list: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        match list.get_mut("items").map(Value::take) {
            Some(Value::Array(items)) if output.status.success() => Ok(items),
            _ => Err(Error::Failed(format!("`kubectl get {}` failed", arguments.join(" ")))),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let (cause, help) = match &error {
            Error::NotInstalled => {
                ("kubectl is not in PATH", "install kubectl; an alias of the shell is not enough")
            }
            Error::Failed(cause) => {
                (&**cause, "check `kubectl config current-context`, or add --kubeconfig FILE")
            }
        };
        Self::new("RV0695", format!("cannot read from Kubernetes: {cause}"), help)
    }
}

/// The items of a list. A missing field has none.
pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The content of a string. A missing field is empty.
pub(crate) fn text(string: &Value) -> &str {
    string.as_str().unwrap_or_default()
}

pub(crate) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub(crate) fn namespace(object: &Value) -> &str {
    text(&object["metadata"]["namespace"])
}
