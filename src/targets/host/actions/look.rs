//! `host.service.look` reads a member's current state on its host, even if this run has quiesced it.
//!
//! A quiesced member is one that the run has stopped or masked. Playbook expressions still see its readings from before
//! that, so a run needs this action to verify fencing.
//!
//! A member that still answers is not down, even if its host shows no process. That combination means that the
//! inventory names the wrong host, unless this host showed the member's process earlier, while the member was serving.

use std::{path::Path, time::Duration};

use tokio::{net::TcpStream, time::timeout};

use crate::{
    dispatch::action::{Action, ActionContext, ETCD_ID_TYPE, member_arg},
    host::{
        process::{self, HangCause, member_flags},
        service::{
            ConfirmedServiceState, EARLY_EXIT_WINDOW, STATUS_TIMEOUT, ServiceStartSettings,
            confirmed_state, data_dir_mismatch, exits_again_soon, platform_of, read_start_settings,
            start_obstacle, state_ignoring_blocked_start, state_journal_fields,
        },
        storage::{
            database,
            files::{self, run_blocking},
            mounts,
            paths::MemberRunPaths,
            wal,
        },
    },
    net::{
        http::{self, Origin, TrustedCas},
        port_diagnosis,
    },
};
use quorate_domain::{
    base::id::EtcdId,
    etcd::probe::{evidence::DataState, reading::UnknownReadingCause},
    inventory::{Member, Tls, platform::PlatformCapability},
    rules::{
        action::{ActionSpec, CallSuccess, Failure, Role},
        expr::{Type, Value},
        vocabulary::DATA_STATES,
    },
};

/// The connection timeout. A port that takes longer counts as closed.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long etcd may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "host.service.look",
        "Reads the state of the member's process, service and data on its host. Process: `running`, `pid`, \
         `crashing`, and `hangs` with the cause in `hangs_on` and `why`. `answers` is true if etcd appears to \
         be listening on the peer port; `elsewhere` is true if it is not, although a process has been running \
         on the data for some time. Service: `masked`, `disabled`, `stopped` (cleanly, as by an operator), `concealed` (a mask hides the unit's \
         settings), `left_by` (the earlier run that blocked it), `on_demand` (an unmasked unit, which other \
         units can start), `maskable` (such a unit, or custom commands that report it unmasked) and `quota` \
         (in bytes, at the next start). Data: `data` (whether it is present), `database` (a database exists \
         that may hold writes), `owner` (the member ID in the WAL), `keys_of` (the cluster whose keys it \
         holds) and `lists` (that cluster's members). These outputs describe a problem and are otherwise \
         absent: `unstartable`, `unjoinable`, `unwritable`, `failed` (the last exit was an error), `exit_error` \
         (what etcd logged then), `deleted` (the `WAL` or `database` of a running member is missing), `forces` \
         (where --force-new-cluster is set) and `repointed` (the service would use a different directory).",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .for_member_repair()
    .with_args(vec![member_arg()])
    .with_output(Type::record([
        ("running", Type::Bool),
        ("pid", Type::Int),
        ("answers", Type::Bool),
        ("hangs", Type::Bool),
        ("hangs_on", Type::Word(&["signal", "disk"])),
        ("why", Type::Str),
        ("crashing", Type::Bool),
        ("concealed", Type::Bool),
        ("elsewhere", Type::Bool),
        ("forces", Type::Str),
        ("masked", Type::Bool),
        ("left_by", Type::Str),
        ("disabled", Type::Bool),
        ("data", Type::Word(DATA_STATES)),
        ("owner", ETCD_ID_TYPE),
        ("database", Type::Bool),
        ("keys_of", ETCD_ID_TYPE),
        ("lists", Type::list(ETCD_ID_TYPE)),
        ("unwritable", Type::Str),
        ("unstartable", Type::Str),
        ("unjoinable", Type::Str),
        ("quota", Type::Int),
        ("on_demand", Type::Bool),
        ("maskable", Type::Bool),
        ("repointed", Type::Str),
        ("failed", Type::Str),
        ("exit_error", Type::Str),
        ("deleted", Type::Word(&["WAL", "database"])),
        ("stopped", Type::Bool),
    ]))
    .with_role(Role::ReadService);
    Action::new(spec, probe_member_service).on_host()
}

/// Whether etcd may be behind a peer port: it answers, rejects quorate's credentials, or accepts the connection and
/// hangs. A load balancer without a backend also accepts, but then closes the connection or answers by itself.
async fn may_be_etcd_peer_port(files: Option<&Tls>, url: &str) -> bool {
    let connect = TcpStream::connect(http::authority(url));
    if !matches!(timeout(CONNECT_TIMEOUT, connect).await, Ok(Ok(_))) {
        return false;
    }
    let trust =
        files.filter(|_| url.starts_with("https://")).map_or(TrustedCas::Nobody, TrustedCas::Files);
    let at = format!("{url}/version");
    let asked = async { http::get(&http::client(trust, RESPONSE_TIMEOUT).await?, &at, &[]).await };
    match port_diagnosis::with_failure_diagnosis(files, url, RESPONSE_TIMEOUT, asked).await {
        Ok(body) => String::from_utf8_lossy(&body).contains("etcdserver"),
        Err(silence) => {
            matches!(silence.cause, UnknownReadingCause::Tls | UnknownReadingCause::Auth)
                || silence.origin == Origin::Deadline
        }
    }
}

/// The outputs that describe the member's data directories. Blocks on file I/O.
fn data_dir_outputs(paths: &MemberRunPaths) -> Result<Vec<(&'static str, Value)>, Failure> {
    let mut fields = vec![
        ("data", Value::str(files::data_state(paths)?.label())),
        ("database", Value::Bool(database::may_hold_writes(paths)?)),
    ];
    fields.extend(wal_owner_output(&paths.wal()));
    fields.extend(origin_cluster_outputs(paths)?);
    fields.extend(deleted_files_output(paths)?);
    fields.extend(mounts::unwritable_reason(paths).map(|why| ("unwritable", Value::str(why))));
    Ok(fields)
}

/// Names the part of the member's data that is missing, if any. Blocks on file I/O.
fn deleted_files_output(paths: &MemberRunPaths) -> Result<Option<(&'static str, Value)>, Failure> {
    let missing = if files::data_state(paths)? == DataState::Present {
        (!files::exists(&paths.data_dir.join(database::DATABASE_PATH))?).then_some("database")
    } else {
        Some("WAL")
    };
    Ok(missing.map(|part| ("deleted", Value::str(part))))
}

/// The cluster that wrote the keys in the member's database, and that cluster's members. Blocks on file I/O.
fn origin_cluster_outputs(paths: &MemberRunPaths) -> Result<Vec<(&'static str, Value)>, Failure> {
    let Some(cluster) = wal::cluster_id(&paths.wal()) else { return Ok(Vec::new()) };
    if !database::may_hold_keys(paths)? {
        return Ok(Vec::new());
    }
    let text = |id: EtcdId| Value::str(id.to_string());
    let listed =
        database::member_ids(paths).map(|ids| Value::list(ids.into_iter().map(text).collect()));
    Ok([("keys_of", text(cluster))].into_iter().chain(listed.map(|ids| ("lists", ids))).collect())
}

fn wal_owner_output(log: &Path) -> Option<(&'static str, Value)> {
    wal::member_id(log).map(|id| ("owner", Value::str(id.to_string())))
}

/// Whether a member that was waiting for an automatic restart has since started and stays up. This has to be observed,
/// because the service manager forgets the last exit reason at each start.
async fn stays_up(on: ActionContext<'_>) -> Result<bool, Failure> {
    let member = on.member()?;
    let Ok(ConfirmedServiceState::Runs(process)) = confirmed_state(member, STATUS_TIMEOUT).await
    else {
        return Ok(false);
    };
    Ok(!exits_again_soon(member, &process).await?)
}

async fn probe_member_service(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (member, paths) = (on.member()?, on.data_paths()?);
    let found = state_ignoring_blocked_start(member).await?;
    let ends_again = matches!(&found, ConfirmedServiceState::Runs(process) if exits_again_soon(member, process).await?);
    let hangs = match &found {
        ConfirmedServiceState::Runs(process) => process::detect_hang(process.pid).await,
        ConfirmedServiceState::Down | ConfirmedServiceState::Changes => None,
    };
    let forces = find_force_source(member, &found, hangs).await?;
    let mut data = read_data_outputs(paths, hangs).await?;
    data.retain(|(name, _)| *name != "deleted" || matches!(found, ConfirmedServiceState::Runs(_)));
    let is_readable = matches!(hangs, None | Some(HangCause::Signal));
    let repointed = if is_readable { data_dir_mismatch(member).await? } else { None };
    let unstartable = start_obstacle(member).await.or_else(|| repointed.clone());
    let ServiceStartSettings {
        masked,
        concealed,
        restarts,
        left_by,
        disabled,
        failed,
        exit_error,
        stopped,
        unjoinable,
        quota,
    } = read_start_settings(member, on.call.run).await?;
    let failed = failed.filter(|_| !matches!(found, ConfirmedServiceState::Runs(_)));
    let exit_error = exit_error.filter(|_| !matches!(found, ConfirmedServiceState::Runs(_)));
    let is_between = restarts && matches!(found, ConfirmedServiceState::Changes);
    let crashing = ends_again || (is_between && !stays_up(on).await?);
    let answers = may_be_etcd_peer_port(on.cluster.etcd.tls.as_ref(), &member.peer).await;
    let is_settled = matches!(&found, ConfirmedServiceState::Runs(one) if process::age(one.pid) >= Some(EARLY_EXIT_WINDOW));
    let has_log = data.iter().any(|(name, _)| *name == "owner");
    let elsewhere = is_settled && has_log && !answers && !crashing;
    let on_demand = platform_of(&member.service).starts_on_demand() && masked == Some(false);
    let maskable = platform_of(&member.service).enforces_masks() && masked == Some(false);
    let fields = state_journal_fields(&found)
        .chain([("maskable", Value::Bool(maskable))])
        .chain([("elsewhere", Value::Bool(elsewhere)), ("on_demand", Value::Bool(on_demand))])
        .chain(unjoinable.map(|why| ("unjoinable", Value::str(why))))
        .chain([("answers", Value::Bool(answers)), ("hangs", Value::Bool(hangs.is_some()))])
        .chain(hangs.map(|on| ("hangs_on", Value::str(on.label()))))
        .chain(hangs.map(|on| ("why", Value::str(on.to_string()))))
        .chain([("crashing", Value::Bool(crashing)), ("concealed", Value::Bool(concealed))])
        .chain(forces.map(|place| ("forces", Value::str(place))))
        .chain(masked.map(|masked| ("masked", Value::Bool(masked))))
        .chain(left_by.map(|run| ("left_by", Value::str(run))))
        .chain(disabled.map(|disabled| ("disabled", Value::Bool(disabled))))
        .chain(unstartable.map(|why| ("unstartable", Value::str(why))))
        .chain(failed.map(|why| ("failed", Value::str(why))))
        .chain(exit_error.map(|error| ("exit_error", Value::str(error))))
        .chain([("stopped", Value::Bool(stopped))])
        .chain(repointed.map(|why| ("repointed", Value::str(why))))
        .chain(quota.map(|bytes| ("quota", Value::Int(bytes))))
        .chain(data);
    Ok(CallSuccess::new(fields, false))
}

/// What the member's data directory holds, as far as a hung process leaves it readable.
async fn read_data_outputs(
    paths: MemberRunPaths,
    hangs: Option<HangCause>,
) -> Result<Vec<(&'static str, Value)>, Failure> {
    Ok(match hangs {
        // The disk that blocks the process could block this read too, so read little and use a timeout. The member ID
        // in the WAL shows whether this host really holds the member's data.
        Some(hang) => {
            let log = paths.wal();
            let whose = move |_: &_| {
                let origin = if hang == HangCause::Signal {
                    let origin = origin_cluster_outputs(&paths).unwrap_or_default();
                    origin.into_iter().chain(deleted_files_output(&paths)?).collect()
                } else {
                    Vec::new()
                };
                Ok(wal_owner_output(&paths.wal()).into_iter().chain(origin).collect())
            };
            files::blocking_read_with_timeout(&log, RESPONSE_TIMEOUT, whose)
                .await
                .unwrap_or_default()
        }
        None => run_blocking(move |_| data_dir_outputs(&paths)).await?,
    })
}

/// Where `force-new-cluster` is set for a running member, if anywhere. Not read if the process hangs on its disk.
async fn find_force_source(
    member: &Member,
    found: &ConfirmedServiceState,
    hangs: Option<HangCause>,
) -> Result<Option<String>, Failure> {
    let forces = match (found, hangs) {
        (ConfirmedServiceState::Runs(process), None | Some(HangCause::Signal)) => {
            let process = process.clone();
            let own = run_blocking(move |_| Ok(member_flags::with_force_source(process).forces));
            match own.await? {
                None => platform_of(&member.service).unloaded_force_source().await?,
                forces @ Some(_) => forces,
            }
        }
        (
            ConfirmedServiceState::Runs(_)
            | ConfirmedServiceState::Down
            | ConfirmedServiceState::Changes,
            _,
        ) => None,
    };
    Ok(forces)
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read as _, Write as _},
        net::TcpListener,
        thread,
    };

    use super::*;

    /// Starts a server that sends this response and closes each connection. With `None`, it accepts connections and
    /// never responds.
    fn spawn_fake_server(says: Option<&'static str>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        thread::spawn(move || {
            let mut held = Vec::new();
            for mut stream in listener.incoming().map_while(Result::ok) {
                match says {
                    None => held.push(stream),
                    Some("") => {}
                    Some(text) => {
                        drop(stream.read(&mut [0; 4096]));
                        drop(write!(stream, "HTTP/1.1 {text}"));
                    }
                }
            }
        });
        url
    }

    #[tokio::test]
    async fn peer_check_tells_etcd_from_proxy() {
        // Ignore the error, because another test in this process may already have installed a rustls crypto provider.
        crate::net::crypto::install_provider();
        let etcd = "200 OK\r\n\r\n{\"etcdserver\":\"3.5.16\",\"etcdcluster\":\"3.5.0\"}";
        for (says, expected) in [
            (Some(etcd), true),
            (None, true),
            (Some(""), false),
            (Some("503 Service Unavailable\r\n\r\n"), false),
            (Some("200 OK\r\n\r\nhi"), false),
        ] {
            assert_eq!(
                may_be_etcd_peer_port(None, &spawn_fake_server(says)).await,
                expected,
                "{says:?}"
            );
        }
        assert!(!may_be_etcd_peer_port(None, "http://127.0.0.1:1").await);
    }
}
