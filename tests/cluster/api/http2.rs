//! Tests HTTP/2, where the server must handle details that hyper handles itself for HTTP/1.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::client::conn::http2;
use hyper::header::CONTENT_LENGTH;
use hyper::{Method, Request};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

use crate::support::harness::DevCluster;

#[tokio::test]
async fn head_has_the_length_of_get_and_no_body() {
    let dev = DevCluster::start(1, 0);
    let address = dev.leader_address().await;
    let socket = TokioIo::new(TcpStream::connect(&address).await.unwrap());
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), socket).await.unwrap();
    tokio::spawn(connection);
    let mut send = async |method| {
        let request = Request::builder().method(method).uri(format!("http://{address}/version"));
        let request = request.body(Empty::<Bytes>::new()).unwrap();
        let (head, body) = sender.send_request(request).await.unwrap().into_parts();
        let length: usize = head.headers[CONTENT_LENGTH].to_str().unwrap().parse().unwrap();
        (head.status.as_u16(), length, body.collect().await.unwrap().to_bytes().len())
    };
    let (_, _, length) = send(Method::GET).await;
    assert_eq!(send(Method::HEAD).await, (200, length, 0));
}
