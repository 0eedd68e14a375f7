//! Carries the masters' probes of fitness to the agents, in place of their HTTP ports. An agent
//! connects back to the master that asks, and says whether that has worked.

use std::time::Duration;

use bytes::Bytes;
use client::{Response, SendError, StatusCode};
use futures::future::BoxFuture;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::timeout;
use turmoil::net::{TcpListener, TcpStream};

use crate::nodes::hints::PORT;

/// The time that a real agent allows for its connection back.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the agent at `address` to connect to `master`.
pub(crate) fn ask(address: &str, master: &str) -> BoxFuture<'static, Result<Response, SendError>> {
    let (address, line) = (address.to_owned(), format!("{master}\n"));
    let exchange = async move {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(line.as_bytes()).await?;
        stream.read_u16().await
    };
    Box::pin(async {
        let status = exchange.await.map_err(|error| SendError::NoResponse(error.to_string()))?;
        Ok(Response {
            status: StatusCode::from_u16(status).unwrap(),
            headers: hyper::HeaderMap::new(),
            body: Bytes::new(),
            interruption: None,
            follows_lost_attempt: false,
        })
    })
}

/// Listens on an agent's port.
pub(crate) async fn answer() {
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await.unwrap();
    while let Ok((mut stream, _)) = listener.accept().await {
        tokio::spawn(async move {
            let master = BufReader::new(&mut stream).lines().next_line().await.ok()??;
            let status = match timeout(TIMEOUT, TcpStream::connect(master)).await {
                Ok(Ok(_)) => StatusCode::NO_CONTENT,
                Ok(Err(_)) | Err(_) => StatusCode::BAD_GATEWAY,
            };
            stream.write_u16(status.as_u16()).await.ok()
        });
    }
}
