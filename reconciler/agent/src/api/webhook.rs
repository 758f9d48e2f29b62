//! The webhook: a forge reports a push, and the node fetches its source at once instead of at the
//! next poll.
//!
//! In: POST requests, signed with the secret in `secretFile`. Out: a fetch. Not here: the source
//! (`source`). The webhook is off unless the node configuration configures it. A replayed request
//! only causes another fetch, so ids and timestamps of requests are not remembered.
//!
//! | forge | header | signed text |
//! | --- | --- | --- |
//! | GitHub | `X-Hub-Signature-256: sha256=HEX` | the body |
//! | Bitbucket | `X-Hub-Signature: sha256=HEX` | the body |
//! | Gitea, Forgejo | `X-Gitea-Signature: HEX`, `X-Hub-Signature-256` | the JSON, also when the body is a form that contains it |
//! | GitLab 19, signing token | `webhook-signature: v1,BASE64` | `ID.TIMESTAMP.BODY` (Standard Webhooks) |
//! | GitLab, secret token | `X-Gitlab-Token: SECRET` | nothing: the header is the secret |

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::routing::post;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use crate::disk::text_file;
use crate::shared::message::ControlCommand;
use crate::shared::state::SharedState;
use crate::system::cannot_run::CannotRun;
use rendezvip_manifest::agent_file;
use rendezvip_types::failure::Failure;

/// Maximum size of a request. It is held in memory until its signature is verified. GitHub sends
/// more only for a push of thousands of commits.
const MAX_BODY_BYTES: usize = 2 << 20;
/// The field of the node configuration with the address.
pub(crate) const ADDRESS_FIELD: &str = "source.git.webhook.bind";
/// Minimum length of the secret. A shorter one can be guessed.
const MIN_SECRET_LENGTH: usize = 16;
/// The start of a signing token of GitLab. The rest is the key in base64 (Standard Webhooks,
/// "Signature scheme").
const SIGNING_TOKEN_PREFIX: &str = "whsec_";

/// The webhook's address and secret.
#[derive(Debug)]
pub struct Webhook {
    /// The address for requests.
    pub address: SocketAddr,
    secret: Secret,
}

/// Reads the secret.
pub fn open(config: &agent_file::Webhook) -> Result<Webhook, CannotRun> {
    let secret = Secret::read(&config.secret_file)?;
    Ok(Webhook { address: config.bind, secret })
}

/// Checks the file with the secret, for `rendezvip doctor`.
pub(crate) fn check_secret(path: &Path) -> Result<(), CannotRun> {
    Secret::read(path).map(drop)
}

/// The secret that the node shares with the forge.
#[derive(Clone)]
struct Secret(String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

impl Secret {
    /// The first line of a file that only its owner can read.
    fn read(path: &Path) -> Result<Self, CannotRun> {
        let cannot = |reason: String| {
            let message =
                format!("the webhook's secret {} cannot be used: {reason}", path.display());
            let help = format!(
                "write one line of at least {MIN_SECRET_LENGTH} random characters, as from `openssl rand -hex 32`, or the \
                 signing token of GitLab, into the file; give the forge the same secret; chmod 600"
            );
            CannotRun::Failure(Failure::new("RV0615", message, help))
        };
        let mode = std::fs::metadata(path)
            .map_err(|error| cannot(error.to_string()))?
            .permissions()
            .mode();
        if mode & 0o077 != 0 {
            return Err(cannot(format!("other users can read it (mode {:04o})", mode & 0o7777)));
        }
        let text = text_file::read(path).map_err(|error| cannot(error.to_string()))?;
        let line = text.lines().next().unwrap_or_default().trim();
        if line.len() < MIN_SECRET_LENGTH {
            return Err(cannot(format!("it has {} characters", line.len())));
        }
        let secret = Self(line.to_owned());
        if secret.signing_key().is_none() {
            tracing::warn!(
                file = %path.display(),
                "the webhook's secret begins with `{SIGNING_TOKEN_PREFIX}` but is not a GitLab signing token, so it acts as a plain secret"
            );
        }
        Ok(secret)
    }

    fn mac(key: &[u8], parts: &[&[u8]]) -> Option<Hmac<Sha256>> {
        let mut mac = Hmac::<Sha256>::new_from_slice(key).ok()?;
        for part in parts {
            mac.update(part);
        }
        Some(mac)
    }

    /// The key of the Standard Webhooks scheme. `None` if the secret is a damaged signing token.
    fn signing_key(&self) -> Option<Vec<u8>> {
        match self.0.strip_prefix(SIGNING_TOKEN_PREFIX) {
            Some(key) => BASE64_STANDARD.decode(key).ok(),
            None => Some(self.0.as_bytes().to_vec()),
        }
    }

    /// Whether the sender of a request knows this secret. One scheme is enough: a webhook of GitLab
    /// can have a signing token and a secret token, and the file contains one of them.
    fn authenticates(&self, headers: &HeaderMap, body: &[u8]) -> bool {
        self.signs_body(headers, body) || self.signs_message(headers, body) || self.is_sent(headers)
    }

    /// GitHub, Bitbucket, Gitea, Forgejo.
    fn signs_body(&self, headers: &HeaderMap, body: &[u8]) -> bool {
        let hub = ["x-hub-signature-256", "x-hub-signature"]
            .into_iter()
            .find_map(|name| text(headers, name));
        let signature = hub.and_then(|value| value.strip_prefix("sha256="));
        let signature = signature.or_else(|| text(headers, "x-gitea-signature")).map(hex::decode);
        let Some(Ok(signature)) = signature else { return false };
        let signs = |content: &[u8]| {
            Self::mac(self.0.as_bytes(), &[content])
                .is_some_and(|mac| mac.verify_slice(&signature).is_ok())
        };
        signs(body) || form_payload(headers, body).is_some_and(|json| signs(json.as_bytes()))
    }

    /// GitLab with a signing token. The header contains one signature for each valid key, separated
    /// by spaces.
    fn signs_message(&self, headers: &HeaderMap, body: &[u8]) -> bool {
        let [id, timestamp, signatures] = ["webhook-id", "webhook-timestamp", "webhook-signature"]
            .map(|name| text(headers, name));
        let (Some(id), Some(timestamp), Some(signatures)) = (id, timestamp, signatures) else {
            return false;
        };
        let Some(key) = self.signing_key() else { return false };
        let content = [id.as_bytes(), b".", timestamp.as_bytes(), b".", body];
        signatures.split(' ').filter_map(|signature| signature.strip_prefix("v1,")).any(
            |signature| {
                let decoded = BASE64_STANDARD.decode(signature).ok();
                decoded
                    .zip(Self::mac(&key, &content))
                    .is_some_and(|(sent, mac)| mac.verify_slice(&sent).is_ok())
            },
        )
    }

    /// GitLab with a secret token. Comparing two MACs instead of the texts takes the same time
    /// whatever was sent.
    fn is_sent(&self, headers: &HeaderMap) -> bool {
        let mac = |text: &str| Self::mac(self.0.as_bytes(), &[text.as_bytes()]);
        let macs =
            text(headers, "x-gitlab-token").and_then(|token| Some((mac(token)?, mac(&self.0)?)));
        macs.is_some_and(|(sent, own)| sent.verify(&own.finalize().into_bytes()).is_ok())
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// The JSON in the field `payload` of a form, which Gitea and Forgejo sign instead of the body.
fn form_payload(headers: &HeaderMap, body: &[u8]) -> Option<String> {
    if !text(headers, header::CONTENT_TYPE.as_str())?
        .starts_with("application/x-www-form-urlencoded")
    {
        return None;
    }
    let (_, payload) = form_urlencoded::parse(body).find(|(name, _)| name == "payload")?;
    Some(payload.into_owned())
}

#[derive(Debug)]
struct Context {
    shared: SharedState,
    secret: Secret,
}

/// The routes of the webhook: any path accepts a POST.
pub(crate) fn router(webhook: &Webhook, shared: SharedState) -> Router {
    let context = Arc::new(Context { shared, secret: webhook.secret.clone() });
    Router::new()
        .route("/", post(receive))
        .route("/{*path}", post(receive))
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .with_state(context)
}

async fn receive(
    State(context): State<Arc<Context>>,
    headers: HeaderMap,
    body: Bytes,
) -> (StatusCode, &'static str) {
    if !context.secret.authenticates(&headers, &body) {
        return (
            StatusCode::FORBIDDEN,
            "the request is not signed with the secret in the node's secretFile\n",
        );
    }
    tracing::info!("webhook received; fetching the source now");
    let shared = context.shared.clone();
    tokio::task::spawn_blocking(move || {
        shared.execute(ControlCommand::Reconcile { accept_history: None }, String::new())
    });
    (StatusCode::ACCEPTED, "fetching\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example in GitHub's documentation, "Validating webhook deliveries".
    const SECRET: &str = "It's a Secret to Everybody";
    const BODY: &[u8] = b"Hello, World!";
    const SIGNATURE: &str = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    fn accepts(secret: &str, pairs: &[(&'static str, &str)], body: &[u8]) -> bool {
        Secret(secret.to_owned()).authenticates(&headers(pairs), body)
    }

    #[test]
    fn body_signature_is_verified() {
        let accepts = |name, value: &str, body: &[u8]| accepts(SECRET, &[(name, value)], body);
        assert!(accepts("x-hub-signature-256", &format!("sha256={SIGNATURE}"), BODY));
        assert!(accepts("x-hub-signature", &format!("sha256={SIGNATURE}"), BODY));
        assert!(accepts("x-gitea-signature", SIGNATURE, BODY));
        assert!(!accepts("x-hub-signature-256", &format!("sha256={SIGNATURE}"), b"Hello, World?"));
        assert!(!accepts("x-hub-signature-256", SIGNATURE, BODY));
        assert!(!accepts("x-hub-signature", "sha1=e3", BODY));
        let cut = format!("sha256={}0", &SIGNATURE[..63]);
        for wrong in ["", "sha256=", "sha256=zz", &cut, &format!("sha256={SIGNATURE}00")] {
            assert!(!accepts("x-hub-signature-256", wrong, BODY), "{wrong}");
        }
        assert!(!self::accepts(SECRET, &[], BODY));
    }

    /// Gitea and Forgejo compute both signatures from the JSON, whatever the content type of the
    /// webhook is.
    #[test]
    fn gitea_signs_the_json_in_a_form() {
        let form = "application/x-www-form-urlencoded";
        let signature = format!("sha256={SIGNATURE}");
        let accepts = |kind: &str, body: &[u8]| {
            let pairs = [
                ("content-type", kind),
                ("x-hub-signature-256", &signature),
                ("x-gitea-signature", SIGNATURE),
            ];
            accepts(SECRET, &pairs, body)
        };
        assert!(accepts(form, b"payload=Hello%2C+World%21"));
        assert!(accepts(
            "application/x-www-form-urlencoded; charset=utf-8",
            b"a=b&payload=Hello%2C%20World%21"
        ));
        assert!(!accepts(form, b"payload=Hello%2C+World%3F"));
        assert!(!accepts(form, b"Hello=World"));
        assert!(!accepts("application/json", b"payload=Hello%2C+World%21"));
    }

    #[test]
    fn gitlab_secret_token_is_compared() {
        assert!(accepts(SECRET, &[("x-gitlab-token", SECRET)], b"{}"));
        assert!(!accepts(SECRET, &[("x-gitlab-token", &SECRET[..25])], b"{}"));
        assert!(!accepts(SECRET, &[("x-gitlab-token", "")], b"{}"));
    }

    /// The test vector of the reference implementations (standard-webhooks).
    #[test]
    fn gitlab_signing_token_is_verified() {
        const TOKEN: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
        const GOOD: &str = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
        let message = |id: &str, signature: &str, body: &[u8]| {
            let pairs = [
                ("webhook-id", id),
                ("webhook-timestamp", "1614265330"),
                ("webhook-signature", signature),
            ];
            accepts(TOKEN, &pairs, body)
        };
        let (id, body) = ("msg_p5jXN8AQM9LWM0D4loKWxJek", br#"{"test": 2432232314}"#);
        assert!(message(id, GOOD, body));
        assert!(
            message(id, &format!("v1,AAAA v1a,xyz {GOOD}"), body),
            "one of several signatures, during a key change"
        );
        assert!(!message("msg_other", GOOD, body));
        assert!(!message(id, GOOD, b"{}"));
        assert!(!message(id, "v1,", body));
        assert!(!message(id, &GOOD[3..], body));
        assert!(!accepts(TOKEN, &[("webhook-signature", GOOD)], body), "without id and timestamp");
        // A webhook with both tokens sends both headers, and the file may contain the secret token.
        let headers = [
            ("webhook-id", id),
            ("webhook-timestamp", "1"),
            ("webhook-signature", GOOD),
            ("x-gitlab-token", SECRET),
        ];
        assert!(accepts(SECRET, &headers, body));
    }

    #[test]
    fn only_signed_posts_cause_a_fetch() {
        use std::io::{Read as _, Write as _};
        use std::net::TcpStream;

        use crate::shared::message::Message;

        let (shared, inbox) = SharedState::new();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        listener.set_nonblocking(true).unwrap();
        let webhook = Webhook { address, secret: Secret(SECRET.to_owned()) };
        std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let router = router(&webhook, shared);
                let listener = tokio::net::TcpListener::from_std(listener).unwrap();
                axum::serve(listener, router).await.unwrap();
            });
        });
        let request = |head: &str, body: &str| {
            let mut stream = TcpStream::connect(address).unwrap();
            let text = format!(
                "{head} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {}\r\n",
                body.len()
            );
            write!(stream, "{text}X-Hub-Signature-256: sha256={SIGNATURE}\r\n\r\n{body}").unwrap();
            let mut answer = String::new();
            let _ = stream.read_to_string(&mut answer);
            answer.split(' ').nth(1).unwrap_or_default().to_owned()
        };
        assert_eq!(request("POST /hook", "Hello, World?"), "403");
        assert_eq!(request("GET /", "Hello, World!"), "405");
        assert!(inbox.try_recv().is_err(), "no fetch so far");
        assert_eq!(request("POST /", "Hello, World!"), "202");
        let message = inbox.recv_timeout(std::time::Duration::from_secs(10)).unwrap();
        assert!(matches!(
            message,
            Message::Command(ControlCommand::Reconcile { accept_history: None }, _, _)
        ));
    }

    #[test]
    fn unsafe_secret_files_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("secret");
        let read = |text: &str, mode| {
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            Secret::read(&path).map(|secret| secret.0).map_err(|error| error.to_string())
        };
        assert_eq!(read("0123456789abcdef\nsecond line\n", 0o600).unwrap(), "0123456789abcdef");
        assert!(read("short\n", 0o600).unwrap_err().contains("it has 5 characters"));
        assert!(
            read("0123456789abcdef\n", 0o644)
                .unwrap_err()
                .contains("other users can read it (mode 0644)")
        );
        assert!(read("whsec_ of our own, no signing token\n", 0o600).is_ok());
        std::fs::remove_file(&path).unwrap();
        assert!(Secret::read(&path).unwrap_err().to_string().contains("No such file"));
    }
}
