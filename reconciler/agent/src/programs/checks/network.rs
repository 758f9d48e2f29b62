//! The probes of health checks that open a connection: TCP, HTTP and HTTPS.
//!
//! In: a check. Out: success, or the reason of the failure. Not here: when a probe runs, and its
//! time limit (`checks`).
//!
//! A probe judges a service like `curl --fail --insecure`. It sends no secret and reads only a
//! status code, so it accepts any certificate, as the probes of Kubernetes do: that of a service
//! rarely names `localhost`.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use rendezvip_manifest::check::{Check, Probe, default_port};

/// Maximum length of a reply up to the end of its final status line.
const MAX_HEAD: u64 = 16 << 10;

/// Delay before the second address of `localhost` is tried beside the first. curl waits as long
/// (RFC 8305, section 5).
const HEAD_START: Duration = Duration::from_millis(200);

/// Runs the probe of a check that connects to `address`.
pub(crate) async fn probe(check: &Check, address: SocketAddr) -> io::Result<()> {
    let stream = connect(address, check.fallback(), HEAD_START.min(check.timeout / 2)).await?;
    let Probe::Http { host, path, tls, .. } = &check.probe else { return Ok(()) };
    let host = host.strip_suffix(&format!(":{}", default_port(*tls))).unwrap_or(host);
    if !tls {
        return get(stream, host, path).await;
    }
    let name = match ServerName::try_from("localhost") {
        Ok(localhost) if check.is_localhost => localhost,
        _ => address.ip().into(),
    };
    match TLS.connect(name, stream).await {
        Ok(secured) => get(secured, host, path).await,
        Err(error) => Err(io::Error::other(format!("TLS handshake failed: {error}"))),
    }
}

async fn connect(
    first: SocketAddr,
    second: Option<SocketAddr>,
    head_start: Duration,
) -> io::Result<TcpStream> {
    let mut first = pin!(TcpStream::connect(first));
    let Some(second) = second else { return first.await };
    match timeout(head_start, &mut first).await {
        Ok(Ok(stream)) => Ok(stream),
        // A host without IPv6 has a misleading error for the second address.
        Ok(Err(error)) => TcpStream::connect(second).await.map_err(|_| error),
        Err(_) => tokio::select! {
            Ok(stream) = TcpStream::connect(second) => Ok(stream),
            result = first => result,
        },
    }
}

/// Reads only the status line, because many checked services are scripts behind inetd or nc. They
/// reply before the request arrives, or end without an empty line, and hyper refuses both.
async fn get(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
    path: &str,
) -> io::Result<()> {
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: rendezvip/{}\r\nAccept: */*\r\nConnection: close\r\n\r\n",
        env!("CARGO_PKG_VERSION")
    );
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut lines = BufReader::new(stream.take(MAX_HEAD)).split(b'\n');
    loop {
        match lines.next_segment().await?.as_deref().and_then(status) {
            // An interim reply, such as 103 Early Hints, precedes the final one (RFC 9110, section
            // 15.2).
            Some(100 | 102..=199) => {
                while lines.next_segment().await?.is_some_and(|it| !it.trim_ascii().is_empty()) {}
            }
            Some(200..=399) => return Ok(()),
            Some(code) => return Err(io::Error::other(format!("HTTP {code}"))),
            None => return Err(io::Error::other("the answer is not HTTP")),
        }
    }
}

fn status(line: &[u8]) -> Option<u16> {
    str::from_utf8(line.strip_prefix(b"HTTP/1.")?.get(2..5)?).ok()?.parse().ok()
}

/// Whether the kernel delivers packets for this address to the host itself. Sends nothing.
pub(crate) fn is_local(address: SocketAddr) -> io::Result<bool> {
    // A successful `bind` proves nothing under `ip_nonlocal_bind`, which hosts with VIPs often set.
    // But IPv4 finds no route from a foreign source, and IPv6 chooses a local destination as its
    // own source (RFC 6724, section 5, rule 1).
    let source = if address.is_ipv4() { address.ip() } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
    let chosen = UdpSocket::bind((source, 0))
        .and_then(|socket| socket.connect(address).and_then(|()| socket.local_addr()));
    match chosen {
        Ok(chosen) => Ok(chosen.ip() == address.ip()),
        Err(error)
            if matches!(error.raw_os_error(), Some(libc::EADDRNOTAVAIL | libc::ENETUNREACH)) =>
        {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Signature schemes that ring lacks. A server refuses a client that offers none for its key, and a
/// probe can offer these because it verifies no signature. rustls can use them only in TLS 1.3.
const MORE_SCHEMES: [SignatureScheme; 4] = [
    SignatureScheme::ECDSA_NISTP521_SHA512,
    // rsa_pss_pss with SHA-256, SHA-384 and SHA-512 (RFC 8446, section 4.2.3).
    SignatureScheme::Unknown(0x0809),
    SignatureScheme::Unknown(0x080a),
    SignatureScheme::Unknown(0x080b),
];

static TLS: LazyLock<TlsConnector> = LazyLock::new(|| {
    #[allow(
        deprecated,
        reason = "ring has no post-quantum key exchange, and a probe sends no secret"
    )]
    let provider = ring::default_provider();
    let mut schemes = provider.signature_verification_algorithms.supported_schemes();
    schemes.extend(MORE_SCHEMES);
    let verifier = AnyCertificate(schemes);
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .expect("ring has cipher suites for TLS 1.2 and 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    // A resumed session would hide a server that new clients cannot use.
    config.resumption = Resumption::disabled();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Arc::new(config).into()
});

/// Accepts every server, and offers it these signature schemes.
#[derive(Debug)]
struct AnyCertificate(Vec<SignatureScheme>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufRead as _;
    use std::process::{Command, Stdio};

    use super::*;
    use crate::system::needs;

    async fn get_by_tls(address: SocketAddr) -> io::Result<()> {
        let stream = TcpStream::connect(address).await?;
        get(TLS.connect(address.ip().into(), stream).await?, "localhost", "/").await
    }

    /// Sends a request to an OpenSSL server that has a new key of this type, and only this version
    /// of TLS.
    fn probe_openssl(key: &str, version: &str) -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let openssl = |arguments: String| {
            let mut command = Command::new("openssl");
            command.args(arguments.split(' ')).current_dir(&directory).stdout(Stdio::piped());
            command
        };
        let created =
            openssl(format!("req -x509 -nodes -subj /CN=web -out cert -keyout key -newkey {key}"))
                .output()?;
        assert!(created.status.success(), "{created:?}");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;

        let mut server =
            openssl(format!("s_server -www -accept 127.0.0.1:0 -cert cert -key key {version}"))
                .spawn()?;
        let mut lines =
            io::BufReader::new(server.stdout.take().unwrap()).lines().map_while(Result::ok);
        let result = match lines.find_map(|line| line.strip_prefix("ACCEPT ")?.parse().ok()) {
            Some(address) => runtime.block_on(get_by_tls(address)),
            None => Err(io::Error::other("the server did not start")),
        };
        server.kill()?;
        server.wait()?;
        result
    }

    #[test]
    fn https_accepts_common_key_types() {
        if !needs::is_installed("openssl", "openssl") {
            return;
        }
        let mut failures = Vec::new();
        for (key, version) in [
            ("rsa:2048", "-tls1_2"),
            ("ec -pkeyopt ec_paramgen_curve:P-256", "-tls1_2"),
            ("ec -pkeyopt ec_paramgen_curve:P-384", "-tls1_2"),
            ("ec -pkeyopt ec_paramgen_curve:P-521", "-tls1_3"),
            ("rsa-pss", "-tls1_3"),
            ("ed25519", "-tls1_3"),
        ] {
            if let Err(error) = probe_openssl(key, version) {
                failures.push(format!("{key} {version}: {error}"));
            }
        }
        assert!(failures.is_empty(), "{failures:#?}");
    }
}
