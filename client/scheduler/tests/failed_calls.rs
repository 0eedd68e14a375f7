//! Tests the driver against a fake master whose calls fail while its streams are healthy.
#![cfg(test)]

use std::io::ErrorKind;
use std::time::Duration;

use prost::Message as _;
use proto::mesos::v1::FrameworkInfo;
use proto::mesos::v1::scheduler::{Event, event};
use scheduler::{Driver, calls};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// Reads the next call, which must be of this type, and sends the head of a response.
async fn answer(listener: &TcpListener, kind: &str, status: u16) -> TcpStream {
    loop {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while stream.read_line(&mut head).await.unwrap() > 2 {}
        // The client also looks for other masters.
        let Some((_, rest)) = head.split_once("content-length: ") else { continue };
        let mut body = vec![0; rest.lines().next().unwrap().parse().unwrap()];
        stream.read_exact(&mut body).await.unwrap();
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&body).unwrap()["type"], kind);
        let head =
            format!("HTTP/1.1 {status} -\r\nconnection: close\r\nmesos-stream-id: s\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        return stream.into_inner();
    }
}

async fn confirm(stream: &mut TcpStream) {
    let event = Event { subscribed: Some(event::Subscribed::default()), ..Event::default() };
    let record = [format!("{}\n", event.encoded_len()).into_bytes(), event.encode_to_vec()];
    stream.write_all(&record.concat()).await.unwrap();
}

#[tokio::test]
async fn a_stream_survives_one_failed_call_and_then_stays_open_until_it_is_replaced() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let masters = [listener.local_addr().unwrap().to_string()];
    let master = Box::pin(async {
        let mut first = answer(&listener, "SUBSCRIBE", 200).await;
        confirm(&mut first).await;
        for status in [503, 202, 503, 503] {
            answer(&listener, "REVIVE", status).await;
        }
        let mut second = answer(&listener, "SUBSCRIBE", 200).await;
        assert_eq!(first.try_read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        confirm(&mut second).await;
        assert_eq!(first.read(&mut [0]).await.unwrap(), 0);
        answer(&listener, "MESSAGE", 503).await;
        confirm(&mut answer(&listener, "SUBSCRIBE", 200).await).await;
    });
    let framework = Box::pin(async {
        let client = client::Client::new(&masters, None, None).unwrap();
        let mut driver = Driver::new(client, FrameworkInfo::default());
        assert!(driver.next().await.unwrap().subscribed.is_some());
        assert!(driver.send(calls::plain(calls::Type::Revive)).await.unwrap());
        for kind in [calls::Type::Revive, calls::Type::Message] {
            assert!(!driver.send(calls::plain(kind)).await.unwrap());
            assert!(driver.next().await.unwrap().subscribed.is_some());
        }
    });
    let both = async { tokio::join!(master, framework) };
    tokio::time::timeout(Duration::from_secs(60), both).await.unwrap();
}
