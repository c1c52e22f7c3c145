//! `host.service.mask` and `host.service.unmask` block and allow starts of a member.
//!
//! quorate's own mask is called its *block*. A mask that an operator set earlier stays when quorate removes its block.
//! With custom commands, only the `is_masked` command can detect an operator's mask. If a run has to remove such a
//! mask, as with systemd, it writes a marker file and restores the mask later.

use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, member_arg, optional_arg},
    host::{
        actions::{data::restored, manual_commands},
        service::{
            self, STATUS_TIMEOUT, ServiceOperation,
            blank::{self, PeerResponseKind},
            platform_of,
        },
        storage::{
            files::{self, run_blocking},
            paths::MemberRunPaths,
        },
    },
};
use quorate_domain::{
    etcd::probe::evidence::DataState,
    inventory::platform::PlatformCapability,
    rules::{
        action::{ActionSpec, ArgSpec, ArgType, CallSuccess, ChangeScope, Failure, OnResume, Role},
        expr::{Type, Value},
    },
};

pub(crate) use crate::host::service::is_masked_or_blocked;

pub(in crate::host::actions) fn mask_action() -> Action {
    let spec = ActionSpec::new(
        "host.service.mask",
        ChangeScope::Service,
        OnResume::Rerun,
        "Blocks the member from starting. With custom commands, it does nothing unless `mask` is set. For a \
         member without data that is a systemd unit or has `is_masked`, `blank` reports how its peers respond. \
         `answered`: a peer lists the member, which keeps it from forming an empty cluster. `refused`: a peer \
         requires a certificate that is not in the member's service settings. `unlisted`: a peer answers but \
         does not list the member. `silent`: a peer is still loading. `closed`: no peer is listening.",
    )
    .needs_capabilities(&[PlatformCapability::ControlMembers, PlatformCapability::HostAccess])
    .for_member_repair()
    .with_args(vec![member_arg(), hung_members_arg()])
    .with_output(Type::record([("put", Type::Bool), ("blank", Type::Str)]))
    .undone_by("host.service.unmask")
    .quiesces_member()
    .fences_member()
    .with_role(Role::Mask);
    Action::new(spec, mask)
        .with_before_state(read_before_state)
        .with_commands(|on| manual_commands(on, ServiceOperation::Mask))
}

pub(in crate::host::actions) fn unmask_action() -> Action {
    let spec = ActionSpec::new(
        "host.service.unmask",
        ChangeScope::Service,
        OnResume::Rerun,
        "Unmasks the member so that it can be started.",
    )
    .needs_capabilities(&[PlatformCapability::ControlMembers, PlatformCapability::HostAccess])
    .for_member_repair()
    .with_args(vec![
        member_arg(),
        optional_arg(
            "whose",
            ArgType::Word(&["any", "ours"]),
            "Which masks to remove: any (default) or ours. With ours, only this run's block on a systemd unit \
             is removed, and an operator's mask stays.",
        ),
        optional_arg(
            "blank",
            ArgType::Word(&[
                "any", PEER_RESPONSE_VALUES[0].0, PEER_RESPONSE_VALUES[1].0, PEER_RESPONSE_VALUES[2].0, PEER_RESPONSE_VALUES[3].0, PEER_RESPONSE_VALUES[4].0,
            ]),
            "any (default), or the `blank` output of host.service.mask. A member without data then stays \
             blocked unless its peers respond at least as well within 20s. A peer that is still loading does \
             not count.",
        ),
        hung_members_arg(),
    ])
    .undone_by("host.service.mask")
    .with_role(Role::Unmask);
    Action::new(spec, unmask)
        .with_before_state(read_before_state)
        .with_commands(|on| manual_commands(on, ServiceOperation::Unmask))
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    let masked = is_masked_or_blocked(&on.member()?.service, STATUS_TIMEOUT).await?;
    Ok(Value::map(masked.map(|masked| (MASKED_KEY, Value::Bool(masked)))))
}

async fn mask(on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure> {
    let member = on.member()?;
    let masked = before.get(MASKED_KEY).and_then(Value::as_bool);
    restored::ensure_not_running_restored(member, on.data_paths()?).await?;
    let was_left = service::other_blocking_run(member, on.call.run).await?.is_some();
    let changed = (masked != Some(true) && restore_operator_mask(on).await?)
        || service::mask(member, masked, on.call.run).await?;
    let response = if platform_of(&member.service).enforces_masks() && masked.is_some() {
        Box::pin(blank::peer_response_if_no_data(on)).await
    } else {
        None
    };
    let response = PEER_RESPONSE_VALUES.into_iter().find(|(_, kind)| Some(*kind) == response);
    let blank = response.map(|(name, _)| ("blank", Value::str(name)));
    let put = ("put", Value::Bool(changed || was_left));
    Ok(CallSuccess::new([put].into_iter().chain(blank), changed))
}

async fn unmask(on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure> {
    let member = on.member()?;
    let wanted =
        PEER_RESPONSE_VALUES.into_iter().find(|(name, _)| on.call.text("blank") == Some(name));
    if let Some((_, response)) = wanted {
        Box::pin(blank::wait_for_peer_response(on, response)).await?;
    }
    let changed = if on.call.text("whose") == Some("ours") {
        platform_of(&member.service).remove_own_block(on.call.run).await?
    } else {
        remove_any_mask(on, before.get(MASKED_KEY).and_then(Value::as_bool)).await?
    };
    Ok(done_without_output(changed))
}

fn hung_members_arg() -> ArgSpec {
    let help = "Members known to be hung, which are not waited for. Any other member that listens but does not respond \
        is assumed to be loading.";
    optional_arg("hung", ArgType::list(ArgType::Text), help)
}

/// Removes both the mask that quorate set and any that an operator set, and returns whether there was either. `masked`
/// is whether the member was masked when it was last read; `None` if that is unknown.
pub(in crate::host::actions) async fn remove_any_mask(
    on: ActionContext<'_>,
    masked: Option<bool>,
) -> Result<bool, Failure> {
    let member = on.member()?;
    if service::is_manually_masked(member).await? {
        record_mask(on).await?;
    }
    service::unmask(member, masked).await
}

// Writes the marker file that lets this run restore an operator's mask later. Limitation: if an operator masks the
// member after this run has masked it, that is not noticed, so the approval request omits it. With custom commands, the
// run also removes that mask.
async fn record_mask(on: ActionContext<'_>) -> Result<(), Failure> {
    let path = on.data_paths()?.operator_mask_marker();
    run_blocking(move |_| files::write_atomic(&path, "")).await
}

/// Replaces an operator's `systemctl mask` with quorate's own way of blocking starts, because arguments cannot be set
/// on a unit that is masked in systemd.
pub(in crate::host::actions) async fn replace_operator_mask(
    on: ActionContext<'_>,
) -> Result<(), Failure> {
    let member = on.member()?;
    if service::is_manually_masked(member).await? {
        record_mask(on).await?;
        service::replace_mask_with_block(member, on.call.run).await?;
    }
    Ok(())
}

/// Restores the mask that an operator set before this run, and returns whether there was one. A member without data
/// also keeps quorate's own mask, so that removing the operator's cannot start an empty member.
pub(super) async fn restore_operator_mask(on: ActionContext<'_>) -> Result<bool, Failure> {
    let paths = on.data_paths()?;
    if !has_operator_mask_marker(&paths).await? {
        return Ok(false);
    }
    let data = run_blocking(move |_| files::data_state(&paths)).await?;
    let and_ours = (data != DataState::Present).then_some(on.call.run);
    service::restore_manual_mask(on.member()?, and_ours).await.map(|()| true)
}

/// Restores an operator's mask only if the member is still kept from starting. In that case the run swapped the
/// operator's mask for its own in order to set arguments, but never started the member.
pub(in crate::host::actions) async fn restore_operator_mask_if_unstarted(
    on: ActionContext<'_>,
) -> Result<(), Failure> {
    let is_held = has_operator_mask_marker(&on.data_paths()?).await?
        && is_masked_or_blocked(&on.member()?.service, STATUS_TIMEOUT).await? == Some(true);
    if is_held {
        restore_operator_mask(on).await?;
    }
    Ok(())
}

async fn has_operator_mask_marker(paths: &MemberRunPaths) -> Result<bool, Failure> {
    let path = paths.operator_mask_marker();
    run_blocking(move |_| files::exists(&path)).await
}

/// The values of the mask action's `blank` output and the unmask action's `blank` argument. They describe how the peers
/// respond when a member without data asks for their member lists.
const PEER_RESPONSE_VALUES: [(&str, PeerResponseKind); 5] = [
    ("answered", PeerResponseKind::Answers),
    ("unlisted", PeerResponseKind::Unlisted),
    ("refused", PeerResponseKind::Refuses),
    ("silent", PeerResponseKind::Silent),
    ("closed", PeerResponseKind::Closed),
];

/// The key under which the state read before the action (`before`) says whether the member was masked.
const MASKED_KEY: &str = "masked";
