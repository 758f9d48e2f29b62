//! Checks signatures with the host's `ssh-keygen` and `gpgv`, as git does.
//!
//! In: an armoured signature, the signed bytes, the files of [`Verify`]. Out: nothing, or the
//! reason why the signature does not count. Also signs with an ssh key. Not here: which commits
//! must be signed (`verify`).

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::protocol::Trust;
use super::{home, program, signers};
use rendezvip_manifest::agent_file::Verify;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_types::text;

/// The namespace of git's signatures. A signature for another purpose does not count.
const NAMESPACE: &str = "git";
/// Maximum size of a key file.
const LARGEST: u64 = 16 << 20;

/// Converts a file into a form that the program reads, or returns the reason why it cannot be used.
type Rewrite = fn(&[u8]) -> Result<Vec<u8>, String>;

/// Saves the rewritten key file `path` as `copy`, and returns `copy`.
fn rewritten_copy(path: &Path, copy: PathBuf, rewrite: Rewrite) -> Result<PathBuf, Problem> {
    let unusable = |what: String| {
        let message = format!("{} says who may sign, and cannot be used: {what}", path.display());
        Problem::new(Code::NotVerified, message)
    };
    let content = read(path).and_then(|content| rewrite(&content)).map_err(unusable)?;
    std::fs::write(&copy, content).map_err(|error| unwritable(&copy, &error))?;
    Ok(copy)
}

fn rewrite_signers(content: &[u8]) -> Result<Vec<u8>, String> {
    let text = std::str::from_utf8(content).map_err(|_| "it is not UTF-8".to_owned())?;
    signers::allowed_signers(text).map(String::into_bytes)
}

/// The keys that may sign.
pub(crate) struct Keys {
    /// The folder for signatures, because neither program reads one from its standard input.
    folder: PathBuf,
    allowed_signers: Option<PathBuf>,
    keyring: Option<PathBuf>,
    /// The public keys in `allowed_signers`. None if they are unknown, as with a certificate
    /// authority.
    listed: Option<Vec<Vec<u8>>>,
}

impl Keys {
    /// Reads the files with the keys that may sign. Rewritten copies are saved in `folder`.
    pub(crate) fn read(signers: &Verify, folder: &Path) -> Result<Self, Problem> {
        let allowed_signers = match &signers.allowed_signers_file {
            Some(path) => {
                Some(rewritten_copy(path, folder.join("allowed_signers"), rewrite_signers)?)
            }
            None => None,
        };
        let keyring = match &signers.keyring_file {
            Some(path) => Some(rewritten_copy(path, folder.join("keyring.gpg"), signers::keyring)?),
            None => None,
        };
        Ok(Self { folder: folder.to_owned(), allowed_signers, keyring, listed: None })
    }

    /// False if the signature contains none of the listed keys. That saves three runs of
    /// `ssh-keygen` for each commit of a stranger.
    pub(crate) fn may_know(&self, armour: &str) -> bool {
        let Some(listed) = &self.listed else { return true };
        let digits: String =
            armour.lines().map(str::trim).filter(|line| !line.starts_with('-')).collect();
        let signature = BASE64_STANDARD.decode(digits).unwrap_or_default();
        listed.iter().any(|key| signature.windows(key.len()).any(|part| part == key))
    }

    /// Checks that an allowed key signed `content`. `time` is the time of the signature in seconds,
    /// because keys have a validity period.
    pub(crate) fn check(
        &self,
        armour: &str,
        content: &[u8],
        time: i64,
    ) -> Result<Result<(), String>, Problem> {
        let signature = self.folder.join("signature");
        std::fs::write(&signature, armour).map_err(|error| unwritable(&signature, &error))?;
        if armour.contains("BEGIN SSH SIGNATURE") {
            match &self.allowed_signers {
                Some(file) => ssh(file, &signature, content, time),
                None => Ok(Err(
                    "it is signed by an ssh key, and no `allowedSignersFile` says whose count"
                        .to_owned(),
                )),
            }
        } else if armour.contains("BEGIN PGP SIGNATURE") {
            match &self.keyring {
                Some(file) => openpgp(file, &signature, content),
                None => {
                    Ok(Err("it is signed by an OpenPGP key, and no `keyringFile` says whose count"
                        .to_owned()))
                }
            }
        } else {
            Ok(Err("its signature is neither by ssh nor by OpenPGP".to_owned()))
        }
    }
}

/// The keys that may sign the status branch: the node's own, and the listed ones. Their file is
/// saved in `folder`.
pub(crate) fn status_keys(trust: &Trust, folder: &Path) -> Result<Keys, Problem> {
    let unusable = |path: &Path, what: &dyn std::fmt::Display| {
        Problem::new(
            Code::NotVerified,
            format!("{} says who may sign the status, and cannot be used: {what}", path.display()),
        )
    };
    let mut text = String::new();
    if let Some(key) = &trust.signing_key_file {
        let usable = home::private_key(key).map_err(|error| unusable(key, &error))?;
        let public = program::run(
            program::command("ssh-keygen").args(["-y", "-P", "", "-f"]).arg(usable),
            &[],
        )?;
        let line = signers::allowed_signers(&format!("rendezvip {}", public.stdout));
        text += &line.map_err(|_| unusable(key, &public.stderr.trim()))?;
    }
    for path in &trust.allowed_signers_files {
        let lines = read(path).and_then(|content| signers::allowed_signers(&text::lossy(&content)));
        text += &lines.map_err(|error| unusable(path, &error))?;
    }
    let file = folder.join("allowed_signers");
    let written = std::fs::create_dir_all(folder).and_then(|()| std::fs::write(&file, &text));
    written.map_err(|error| unwritable(&file, &error))?;
    let keys =
        text.lines().filter_map(|line| BASE64_STANDARD.decode(line.rsplit_once(' ')?.1).ok());
    let listed =
        (!text.contains("cert-authority")).then(|| keys.filter(|key| !key.is_empty()).collect());
    Ok(Keys { folder: folder.to_owned(), allowed_signers: Some(file), keyring: None, listed })
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    match std::fs::metadata(path) {
        Ok(file) if file.len() > LARGEST => Err("it is too large".to_owned()),
        Ok(_) => std::fs::read(path).map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

fn unwritable(path: &Path, error: &std::io::Error) -> Problem {
    Problem::new(Code::HelperFailed, format!("{} cannot be written: {error}", path.display()))
}

/// Finds the principals of the key, and verifies the signature for each, as git does.
fn ssh(
    file: &Path,
    signature: &Path,
    content: &[u8],
    time: i64,
) -> Result<Result<(), String>, Problem> {
    let Ok(time) = jiff::Timestamp::from_second(time) else {
        return Ok(Err("its time is none".to_owned()));
    };
    let time = format!("-Overify-time={}", time.strftime("%Y%m%d%H%M%S"));
    let keygen = |operation: &str, more: &[&str]| {
        let mut command = program::command("ssh-keygen");
        command.args(["-Y", operation, "-s"]).arg(signature).args(more);
        if operation != "check-novalidate" {
            command.arg("-f").arg(file).arg(&time);
        }
        program::run(&mut command, content)
    };
    let principals = keygen("find-principals", &[])?;
    for principal in principals.stdout.lines() {
        if keygen("verify", &["-n", NAMESPACE, "-I", principal])?.is_success {
            return Ok(Ok(()));
        }
    }
    // ssh-keygen does not name the reason. Whether the signature itself is valid distinguishes the
    // two main ones.
    let fits = keygen("check-novalidate", &["-n", NAMESPACE])?;
    let key = fits.stdout.split_whitespace().find(|word| word.starts_with("SHA256:"));
    Ok(Err(match key {
        Some(key) if fits.is_success && principals.stdout.is_empty() => {
            let complaint = complaint(&principals.stderr);
            format!(
                "key {key} is not in the allowed signers file, or was not valid at that time{complaint}"
            )
        }
        Some(key) if fits.is_success => {
            format!("key {key} may not sign for git, or was not valid at that time")
        }
        _ => format!(
            "the signature does not fit the content: {}",
            fits.stderr.lines().next().unwrap_or_default()
        ),
    }))
}

/// The line of the file that ssh-keygen could not read, if any.
fn complaint(printed: &str) -> String {
    match printed.lines().find_map(|line| line.split_once("allowed_signers:")) {
        Some((_, line)) => format!(" (ssh-keygen skips line {line})"),
        None => String::new(),
    }
}

fn openpgp(
    keyring: &Path,
    signature: &Path,
    content: &[u8],
) -> Result<Result<(), String>, Problem> {
    let mut command = program::command("gpgv");
    command.args(["--status-fd", "1", "--keyring"]).arg(keyring).arg(signature).arg("-");
    Ok(judge(&program::run(&mut command, content)?.stdout))
}

/// Reads the status lines of gpgv (GnuPG, doc/DETAILS). Its exit code is 0 for revoked and expired
/// keys too.
fn judge(status: &str) -> Result<(), String> {
    let lines: Vec<Vec<&str>> = status
        .lines()
        .filter_map(|line| line.strip_prefix("[GNUPG:] "))
        .map(|line| line.split(' ').collect())
        .collect();
    let all = |keyword: &'static str| lines.iter().filter(move |line| line[0] == keyword);
    let number =
        |line: &Vec<&str>, at: usize| line.get(at).and_then(|text| text.parse::<u64>().ok());
    const VERDICTS: [&str; 6] = ["GOODSIG", "EXPSIG", "EXPKEYSIG", "REVKEYSIG", "BADSIG", "ERRSIG"];
    let mut verdicts = lines.iter().filter(|line| VERDICTS.contains(&line[0]));
    let (Some(verdict), None) = (verdicts.next(), verdicts.next()) else {
        return Err("it has not exactly one OpenPGP signature that can be read".to_owned());
    };
    let key = verdict.get(1).copied().unwrap_or_default();
    let owner = if verdict.len() > 2 {
        format!("the key of {}", verdict[2..].join(" "))
    } else {
        format!("key {key}")
    };
    let valid = all("VALIDSIG").next();
    match verdict[0] {
        "GOODSIG" => {}
        "EXPKEYSIG" => {
            // gpgv reports the same status whether the signature is older than the expiry or not.
            let signed = valid.and_then(|line| number(line, 3)).unwrap_or(u64::MAX);
            if !all("KEYEXPIRED").all(|line| number(line, 1).is_some_and(|expiry| signed < expiry))
            {
                return Err(format!("{owner} was not valid at that time"));
            }
        }
        "REVKEYSIG" => return Err(format!("{owner} is revoked")),
        "EXPSIG" => return Err(format!("the signature by {owner} has expired")),
        "BADSIG" => return Err(format!("the signature by {owner} does not fit the content")),
        _ if all("NO_PUBKEY").next().is_some() => {
            return Err(format!("key {key} is not in the keyring file"));
        }
        _ => return Err(format!("gpgv cannot check the signature by key {key}")),
    }
    // Hash algorithms by their numbers in RFC 9580, section 9.5: SHA-256, -384, -512 and SHA-3.
    // Type 0 is a signature of a binary document.
    let is_strong =
        valid.and_then(|line| number(line, 8)).is_some_and(|hash| matches!(hash, 8..=10 | 12 | 14));
    let is_plain = valid.is_some_and(|line| line.get(9) == Some(&"00"));
    if is_strong && is_plain {
        Ok(())
    } else {
        Err(format!("the signature by {owner} has a weak hash, or is of another kind"))
    }
}

/// Signs `content` with a private ssh key without a passphrase. Returns the armoured signature.
pub(crate) fn sign(key: &Path, content: &[u8]) -> Result<String, Problem> {
    let failed = |why: &dyn std::fmt::Display| {
        Problem::new(
            Code::PushFailed,
            format!("cannot sign the status with {}: {why}", key.display()),
        )
    };
    let usable = home::private_key(key).map_err(|error| failed(&error))?;
    let mut command = program::command("ssh-keygen");
    command.args(["-Y", "sign", "-n", NAMESPACE, "-f"]).arg(usable);
    let output = program::run(&mut command, content)?;
    if output.is_success && output.stdout.contains("BEGIN SSH SIGNATURE") {
        return Ok(output.stdout);
    }
    let words = output
        .stderr
        .lines()
        .rfind(|line| !line.trim().is_empty() && !line.starts_with("Signing "));
    Err(failed(&words.unwrap_or("ssh-keygen says nothing")))
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::system::needs;
    use rendezvip_manifest::agent_file::VerifyMode;

    /// Signatures that gpg and ssh-keygen made.
    const VECTORS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/vectors/signatures");
    /// The time of the commit in the vectors.
    const THEN: i64 = 1_767_600_000;

    fn vector(name: &str) -> PathBuf {
        [VECTORS, name].iter().collect()
    }

    fn keys(folder: &TempDir, keyring: &str) -> Keys {
        let (allowed_signers, keyring) = (Some(vector("allowed_signers")), Some(vector(keyring)));
        let signers = Verify {
            mode: VerifyMode::Head,
            allowed_signers_file: allowed_signers,
            keyring_file: keyring,
        };
        Keys::read(&signers, folder.path()).unwrap()
    }

    fn judged_at(name: &str, content: &[u8], time: i64) -> Result<(), String> {
        let folder = TempDir::new().unwrap();
        let armour = std::fs::read_to_string(vector(name)).unwrap();
        keys(&folder, "keyring.asc").check(&armour, content, time).unwrap()
    }

    fn judged(name: &str) -> Result<(), String> {
        judged_at(name, &std::fs::read(vector("content")).unwrap(), THEN)
    }

    #[test]
    fn signatures_by_named_keys_count() {
        if needs::is_installed("openssh-client", "ssh-keygen") {
            for name in ["ed25519.sig", "ecdsa.sig", "p384.sig", "rsa.sig"] {
                assert_eq!(judged(name), Ok(()), "{name}");
            }
        }
        if needs::is_installed("gpgv", "gpgv") {
            for name in ["alice.asc", "bob.asc", "carol.asc", "erin-in-time.asc"] {
                assert_eq!(judged(name), Ok(()), "{name}");
            }
            let folder = TempDir::new().unwrap();
            let bob = std::fs::read_to_string(vector("bob.asc")).unwrap();
            let content = std::fs::read(vector("content")).unwrap();
            assert_eq!(keys(&folder, "keyring.gpg").check(&bob, &content, THEN).unwrap(), Ok(()));
        }
    }

    #[test]
    fn other_ssh_signatures_are_refused() {
        if !needs::is_installed("openssh-client", "ssh-keygen") {
            return;
        }
        let refused = |name: &str| judged(name).unwrap_err();
        insta::assert_snapshot!(refused("for-file.sig"), @"the signature does not fit the content: Couldn't verify signature: namespace does not match");
        for name in ["short.sig", "stranger.sig"] {
            let why = refused(name);
            assert!(
                why.starts_with("key SHA256:")
                    && why.contains(" is not in the allowed signers file"),
                "{why}"
            );
        }
        let other = judged_at("ed25519.sig", b"other", THEN).unwrap_err();
        assert!(other.starts_with("the signature does not fit the content"), "{other}");
        let content = std::fs::read(vector("content")).unwrap();
        for year in [-1, 1] {
            assert!(
                judged_at("ecdsa.sig", &content, THEN + year * 365 * 86_400).is_err(),
                "the key is valid for 2026"
            );
        }
    }

    #[test]
    fn options_of_allowed_signers_apply() {
        if !needs::is_installed("openssh-client", "ssh-keygen") {
            return;
        }
        // The key that made `ed25519.sig`.
        const KEY: &str =
            "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAqNIsM3Q/HJpOQmWphgjlkPyfjtBDbwRhJRO27ggG/+";
        let folder = TempDir::new().unwrap();
        let file = folder.path().join("signers");
        let armour = std::fs::read_to_string(vector("ed25519.sig")).unwrap();
        let content = std::fs::read(vector("content")).unwrap();
        let judged = |lines: &str| {
            std::fs::write(&file, lines).unwrap();
            let signers = Verify {
                mode: VerifyMode::Head,
                allowed_signers_file: Some(file.clone()),
                keyring_file: None,
            };
            Keys::read(&signers, folder.path()).unwrap().check(&armour, &content, THEN).unwrap()
        };
        let expired = format!("ed@example.org valid-before=\"20250101\" {KEY}\n");
        assert!(judged(&expired).is_err());
        assert_eq!(
            judged(&format!("{expired}ed@example.org {KEY}\n")),
            Ok(()),
            "the second line is valid"
        );
        let refused = judged(&format!("ed@example.org namespaces=\"*,!git\" {KEY}\n")).unwrap_err();
        assert!(refused.contains(" may not sign for git"), "{refused}");
    }

    #[test]
    fn other_openpgp_signatures_are_refused() {
        if !needs::is_installed("gpgv", "gpgv") {
            return;
        }
        let refused = |name: &str| judged(name).unwrap_err();
        insta::assert_snapshot!(refused("mallory.asc"), @"key 836AAA7FE29022E1 is not in the keyring file");
        insta::assert_snapshot!(refused("alice-sha1.asc"), @"the signature by the key of Alice <alice@example.org> has a weak hash, or is of another kind");
        insta::assert_snapshot!(refused("dave.asc"), @"the key of Dave <dave@example.org> is revoked");
        insta::assert_snapshot!(refused("erin-late.asc"), @"the key of Erin <erin@example.org> was not valid at that time");
        insta::assert_snapshot!(judged_at("alice.asc", b"other", THEN).unwrap_err(), @"the signature by the key of Alice <alice@example.org> does not fit the content");
    }

    #[test]
    fn no_changed_bit_of_what_is_signed_goes_unnoticed() {
        let content = std::fs::read(vector("content")).unwrap();
        for (package, program, name) in
            [("openssh-client", "ssh-keygen", "ed25519.sig"), ("gpgv", "gpgv", "alice.asc")]
        {
            if !needs::is_installed(package, program) {
                continue;
            }
            // One bit of every third byte, because each check starts a process.
            for at in (0..content.len()).step_by(3) {
                let mut changed = content.clone();
                changed[at] ^= 1 << (at % 8);
                assert!(judged_at(name, &changed, THEN).is_err(), "{name}, byte {at}");
            }
        }
    }

    /// gpgv prints a block for each signature. Lines of a good one must not count for another.
    #[test]
    fn two_openpgp_signatures_are_none() {
        let good =
            "[GNUPG:] GOODSIG 1 A\n[GNUPG:] VALIDSIG F 2026-01-05 1767600000 0 4 0 22 8 00 F\n";
        assert_eq!(judge(good), Ok(()));
        assert!(judge(&format!("{good}[GNUPG:] BADSIG 2 B\n")).is_err());
        assert!(judge("").is_err() && judge("[GNUPG:] GOODSIG 1 A\n").is_err());
    }

    #[test]
    fn signature_of_a_node_counts_for_ssh_keygen() {
        if !needs::is_installed("openssh-client", "ssh-keygen") {
            return;
        }
        let folder = TempDir::new().unwrap();
        let path = |name: &str| folder.path().join(name);
        let make = |name: &str, phrase: &str| {
            let mut keygen = std::process::Command::new("ssh-keygen");
            let made = keygen
                .args(["-q", "-t", "ed25519", "-C", "", "-N", phrase, "-f"])
                .arg(path(name))
                .status();
            assert!(made.unwrap().success());
        };
        make("key", "");
        make("locked", "secret");
        let public = std::fs::read_to_string(path("key.pub")).unwrap();
        std::fs::write(path("signers"), format!("edge-a {public}")).unwrap();
        let signers = Verify {
            mode: VerifyMode::Head,
            allowed_signers_file: Some(path("signers")),
            keyring_file: None,
        };
        let keys = Keys::read(&signers, folder.path()).unwrap();
        // ssh-keygen refuses a private key that other users can read. Such keys were accepted
        // before, so they must keep working.
        for mode in [0o600, 0o644] {
            std::fs::set_permissions(
                path("key"),
                std::os::unix::fs::PermissionsExt::from_mode(mode),
            )
            .unwrap();
            let signature = sign(&path("key"), b"content").unwrap();
            assert_eq!(keys.check(&signature, b"content", THEN).unwrap(), Ok(()), "{mode:o}");
        }
        let error = sign(&path("locked"), b"content").unwrap_err().to_string();
        assert!(
            error.contains("cannot sign the status with") && error.contains("passphrase"),
            "{error}"
        );
    }
}
