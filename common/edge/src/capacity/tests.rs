//! Tests the limits with clients that stall, in paused time.

use std::io::{self, Read as _};
use std::sync::Arc;

use axum::body::{Body, Bytes, to_bytes};
use axum::response::{IntoResponse as _, Response};
use futures::{FutureExt as _, StreamExt as _, poll, stream};
use http::StatusCode;
use tokio::task::{JoinHandle, yield_now};
use tokio_util::sync::CancellationToken;

use super::share::Share;
use super::slots::Table;
use super::*;

/// A tenth of the budget.
const LARGE: usize = 2 * SMALL_BYTES_MAX;

fn budget() -> Arc<Budget> {
    Budget::new(10 * LARGE)
}

fn client(budget: &Arc<Budget>) -> Arc<Client> {
    budget.client([127, 0, 0, 1].into(), Slot::default())
}

/// Returns a gRPC message, which also serves as a plain body.
fn message(bytes: usize) -> Bytes {
    [&[0][..], &u32::try_from(bytes).unwrap().to_be_bytes(), &vec![7; bytes]].concat().into()
}

fn pieces(data: &[u8], size: usize) -> impl futures::Stream<Item = io::Result<Vec<u8>>> + use<> {
    stream::iter(data.chunks(size).map(|it| Ok(it.to_vec())).collect::<Vec<_>>())
}

async fn read(call: &Call, kind: Upload, data: Bytes) -> Option<Bytes> {
    to_bytes(kind.count(call, Body::from_stream(pieces(&data, 1000))), usize::MAX).await.ok()
}

/// Sends all of a message but its last byte. The task ends when its connection is closed.
async fn stall(client: &Arc<Client>, kind: Upload, bytes: usize) -> JoinHandle<()> {
    let sent = pieces(&message(bytes)[..bytes + 4], 1000).chain(stream::pending());
    let (body, closed) =
        (kind.count(&client.call(), Body::from_stream(sent)), client.slot.closed());
    let task = tokio::spawn(async {
        tokio::select! {
            _ = to_bytes(body, usize::MAX) => panic!("the body has no end"),
            () = closed => {}
        }
    });
    yield_now().await;
    task
}

#[tokio::test(start_paused = true)]
async fn a_stalled_upload_delays_only_large_ones_until_it_is_closed() {
    for (kind, other) in [
        (Upload::Whole, Upload::Agent),
        (Upload::Grpc, Upload::Agent),
        (Upload::Agent, Upload::Whole),
    ] {
        let budget = budget();
        let call = || client(&budget).call();
        let stalled = stall(&client(&budget), kind, LARGE).await;
        read(&call(), kind, message(5000)).now_or_never().unwrap().unwrap();
        read(&call(), other, message(LARGE)).now_or_never().unwrap().unwrap();
        if kind == Upload::Agent {
            assert_eq!(read(&call(), kind, message(LARGE)).await, None, "an agent gets more time");
            tokio::time::advance(crate::timeouts::BODY_TIME_MAX).await;
        }
        assert!(!stalled.is_finished());
        assert_eq!(read(&call(), kind, message(LARGE)).await, Some(message(LARGE)));
        assert!(stalled.is_finished(), "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_does_not_wait_behind_one_on_its_connection() {
    let client = client(&budget());
    stall(&client, Upload::Whole, LARGE).await;
    let call = client.call();
    assert_eq!(read(&call, Upload::Whole, message(LARGE)).now_or_never(), Some(None));
    assert_eq!(call.finish(StatusCode::BAD_REQUEST.into_response()).status(), 503);
}

#[tokio::test(start_paused = true)]
async fn stalled_small_bodies_are_closed_beyond_their_share() {
    let budget = budget();
    let oldest = stall(&client(&budget), Upload::Whole, 60_000).await;
    let later = stall(&client(&budget), Upload::Grpc, 60_000).await;
    stall(&client(&budget), Upload::Whole, 60_000).await;
    yield_now().await;
    assert!(oldest.is_finished() && !later.is_finished());
}

#[tokio::test(start_paused = true)]
async fn streams_that_exceed_the_budget_together_all_arrive() {
    let (budget, sent) = (budget(), [0, LARGE, 3, 2 * LARGE, 0].map(message).concat());
    let all = [Upload::Whole, Upload::Grpc, Upload::Agent].map(|kind| {
        [3, 1000, usize::MAX].map(|size| {
            let body = pieces(&sent, size).then(|it| yield_now().map(|()| it));
            to_bytes(kind.count(&client(&budget).call(), Body::from_stream(body)), usize::MAX)
        })
    });
    for received in futures::future::join_all(all.into_iter().flatten()).await {
        assert!(received.unwrap() == sent);
    }
}

#[tokio::test(start_paused = true)]
async fn a_compressed_body_waits_for_room_to_decode() {
    let (budget, plain, mut gzip) = (budget(), message(LARGE), Vec::new());
    let mut encoder = flate2::bufread::GzEncoder::new(&plain[..], flate2::Compression::fast());
    encoder.read_to_end(&mut gzip).unwrap();
    let headers = [(http::header::CONTENT_ENCODING, "gzip".parse().unwrap())].into_iter().collect();
    let (holder, call) = (client(&budget).call(), client(&budget).call());
    to_bytes(Upload::Whole.count(&holder, Body::from(plain.clone())), usize::MAX).await.unwrap();
    let decompress = || Call::decompress(Some(&call), &headers, gzip.clone().into(), 2 * LARGE);
    decompress().await.unwrap_err();
    holder.release_body();
    assert!(decompress().await.unwrap().unwrap() == plain);
}

#[tokio::test(start_paused = true)]
async fn an_unread_response_delays_only_large_ones_until_it_is_closed() {
    let (budget, response) = (budget(), |bytes| Response::new(Body::from(vec![0; bytes])));
    let (stalled, call) = (client(&budget), client(&budget).call());
    let first = stalled.call();
    let admitted = first.admit(response(3 * LARGE)).await.unwrap().unwrap();
    let unsent = first.finish(admitted).into_body().into_data_stream().next().await;
    let connection = tokio::spawn(stalled.slot.closed().map(|()| drop(unsent)));
    assert!(call.admit(response(SMALL_BYTES_MAX)).await.unwrap().is_some());
    assert!(call.admit(response(LARGE)).await.unwrap().is_none() && connection.is_finished());
    assert!(call.admit(response(LARGE)).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn hosts_take_turns_and_the_busiest_is_refused() {
    let share = Share::new(1, 3);
    let take = |host| Box::pin(share.take([127, 0, 0, host].into(), CancellationToken::new(), 1));
    let (held, mut waiting) = (take(1).await, [1, 1, 1, 2].map(take));
    for waiter in &mut waiting {
        assert!(poll!(waiter).is_pending());
    }
    let [first, second, third, other_host] = waiting;
    assert!(third.now_or_never().unwrap().is_err());
    drop(held);
    for waiter in [first, other_host, second] {
        assert!(waiter.now_or_never().unwrap().is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_connection_replaces_the_longest_idle_one_or_is_refused() {
    let table = Arc::<Table>::default();
    let connect = async || budget().client([127, 0, 0, 1].into(), table.take(3, 0).await.unwrap());
    let (streaming, recent, idle) = (connect().await, connect().await, connect().await);
    let events = Body::from_stream(stream::pending::<io::Result<Bytes>>());
    let _stream = streaming.call().finish(Response::new(events));
    drop(recent.call());
    tokio::spawn(idle.slot.closed().map(|()| drop(idle)));
    let _calls = [connect().await.call(), recent.call()];
    assert!(table.take(3, 0).now_or_never().unwrap().is_err());
    assert!([streaming, recent].iter().all(|it| it.slot.closed().now_or_never().is_none()));
}
