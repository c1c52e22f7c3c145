//! What keeps a member without data from beginning an empty cluster.
//!
//! At its start it asks the others for their members, and gives up only where one of them answers within a second. An
//! open port is not enough: etcd listens before it has read its database. So the same is asked here, from its host and
//! with its own certificate.

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use super::{drop_in, next_start::NextStart, shown::show};
use crate::{
    domain::{
        etcd::{evidence::DataState, reading::Cause},
        inventory::{Tls, Unit},
        rules::action::{ErrorKind, Failure},
    },
    targets::{
        action::On,
        host::{files, service::STATUS},
        http::{self, Trust},
        knock,
    },
};

/// How long etcd waits for each of the others.
const ANSWER: Duration = Duration::from_secs(1);
/// How long one that was just started may take to answer; less than a step may take.
const COMES_UP: Duration = Duration::from_secs(20);
/// Between two questions.
const AGAIN: Duration = Duration::from_millis(250);

/// Whether it has no data, and another member answers it.
pub(in crate::targets::host) async fn is_answered(on: On<'_>, unit: &Unit) -> bool {
    is_blank(on).await.unwrap_or(false) && another_answers(on, unit).await.unwrap_or(false)
}

/// Fails where it is blocked, has no data, and no other member comes to answer it.
pub(in crate::targets::host) async fn await_answer(on: On<'_>, unit: &Unit) -> Result<(), Failure> {
    let began = Instant::now();
    while drop_in::blocks(&show(unit, STATUS).await?).await?
        && is_blank(on).await?
        && !another_answers(on, unit).await?
    {
        if began.elapsed() >= COMES_UP {
            let message = format!(
                "{} stays blocked: it has no data, and no other member answers at its peer URL any more, so a start \
                 could begin an empty cluster. Bring up a member that has its data",
                on.member()?.name
            );
            return Err(Failure::new(ErrorKind::RefusedByGuard, message).before_any_change());
        }
        sleep(AGAIN).await;
    }
    Ok(())
}

async fn is_blank(on: On<'_>) -> Result<bool, Failure> {
    let places = on.places()?;
    let state = files::looked(&on.member()?.data_dir, STATUS, move |_| files::state(&places));
    Ok(state.await? != DataState::Present)
}

async fn another_answers(on: On<'_>, unit: &Unit) -> Result<bool, Failure> {
    let (member, shown) = (on.member()?, show(unit, STATUS).await?);
    let own = move |_: &_| Ok(NextStart::of(shown, "").peer_tls());
    let own = files::looked(&member.data_dir, STATUS, own).await?;
    let others = on.cluster.etcd.members.iter().filter(|other| other.name != member.name);
    let asked: FuturesUnordered<_> =
        others.map(|other| lists_members(own.as_ref(), &other.peer)).collect();
    Ok(asked.any(std::future::ready).await)
}

/// Where the unit's files let nobody in, as with `--peer-auto-tls`, a port that speaks TLS has to do.
async fn lists_members(own: Option<&Tls>, url: &str) -> bool {
    if !matches!(timeout(ANSWER, TcpStream::connect(http::authority(url))).await, Ok(Ok(_))) {
        return false;
    }
    let trust = own.filter(|_| url.starts_with("https://")).map_or(Trust::Nobody, Trust::Files);
    let at = format!("{url}/members");
    let asked = async { http::get(&http::client(trust, ANSWER).await?, &at, &[]).await };
    match knock::or_refusal(own, url, ANSWER, asked).await {
        Ok(body) => String::from_utf8_lossy(&body).contains("peerURLs"),
        Err(silence) => silence.cause == Cause::Tls,
    }
}
