//! Sends one HTTP request over a connection that the caller has opened.

use std::io;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::Request;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// The reply of a server.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub code: u16,
    /// The content.
    pub body: String,
}

/// Gets `path` from the server `host`. Fails for a body of more than `max_bytes`.
pub async fn get(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
    path: &str,
    max_bytes: usize,
) -> io::Result<Response> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(not_http)?;
    let request = Request::get(path).header(HOST, host).body(String::new());
    let exchange = async move {
        let reply = sender.send_request(request.map_err(io::Error::other)?).await;
        let (head, body) = reply.map_err(not_http)?.into_parts();
        let body = Limited::new(body, max_bytes).collect().await.map_err(io::Error::other)?;
        let body = String::from_utf8(body.to_bytes().into()).map_err(io::Error::other)?;
        Ok(Response { code: head.status.as_u16(), body })
    };
    // The exchange reports the errors of its connection.
    tokio::join!(exchange, connection).0
}

/// Runs a request, or another future, on this thread for at most `limit`.
pub fn block_on<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { tokio::time::timeout(limit, work).await? })
}

fn not_http(error: hyper::Error) -> io::Error {
    io::Error::other(format!("the answer is not HTTP: {error}"))
}
