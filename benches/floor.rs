//! The least that a durable receiver of webhooks does, to hold quorate's intake against: it parses a
//! body, appends it to a file, syncs, and answers. Bodies that arrive together share one sync.
//!
//! It knows no repeats, no clusters and no bounds, and can read nothing back.
//!
//! ```text
//! floor ADDRESS FILE
//! ```
#![expect(clippy::print_stdout, reason = "it says how it is used")]

use std::{collections::BTreeMap, fs::File, io::Write as _, iter, sync::mpsc, thread};

use anyhow::Result;
use axum::{
    Router,
    body::Bytes,
    extract::State,
    http::StatusCode,
    routing::{get, post},
    serve::ListenerExt as _,
};
use jiff::Timestamp;
use quorate as _; // for its allocator: that is not what is compared
use serde::Deserialize;
use tokio::{net::TcpListener, sync::oneshot};

#[derive(Deserialize)]
struct Webhook<'b> {
    #[serde(borrow)]
    alerts: Vec<Alert<'b>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(dead_code, reason = "parsing them is the work that is measured")]
struct Alert<'b> {
    status: &'b str,
    labels: BTreeMap<&'b str, &'b str>,
    starts_at: Timestamp,
    ends_at: Timestamp,
}

/// A body, and who waits until it is durable.
type Append = (Bytes, oneshot::Sender<()>);

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    let [address, file] = args.as_slice() else {
        println!("floor is what the intake is compared with: see benches/run");
        return Ok(());
    };
    let (appends, waiting) = mpsc::channel();
    let file = File::create(file)?;
    thread::spawn(move || write(file, &waiting).expect("the disk takes it"));
    let routes = Router::new().route("/api/v1/webhook", post(receive)).route("/-/ready", get(()));
    let listener = TcpListener::bind(address).await?.tap_io(|tcp| drop(tcp.set_nodelay(true)));
    Ok(axum::serve(listener, routes.with_state(appends)).await?)
}

async fn receive(
    State(appends): State<mpsc::Sender<Append>>,
    body: Bytes,
) -> Result<String, StatusCode> {
    let webhook: Webhook<'_> = serde_json::from_slice(&body).or(Err(StatusCode::BAD_REQUEST))?;
    let (answer, durable) = oneshot::channel();
    appends.send((body.clone(), answer)).or(Err(StatusCode::SERVICE_UNAVAILABLE))?;
    durable.await.or(Err(StatusCode::SERVICE_UNAVAILABLE))?;
    Ok(format!(r#"{{"accepted":{},"unmatched":0,"invalid":0}}"#, webhook.alerts.len()))
}

fn write(mut file: File, waiting: &mpsc::Receiver<Append>) -> Result<()> {
    while let Ok(first) = waiting.recv() {
        let group: Vec<Append> = iter::once(first).chain(waiting.try_iter()).collect();
        for (body, _) in &group {
            file.write_all(body)?;
        }
        file.sync_data()?;
        for (_, answer) in group {
            answer.send(()).ok(); // its sender may have hung up
        }
    }
    Ok(())
}
