//! The list of data loss records, and one record with its acknowledgement.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, Query, State},
};
use maud::{Markup, html};

use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    error::Refusal,
    routes::{ids, lists},
    ui::{
        commands,
        layout::{NavSection, live_page},
        pages::{
            ListFilters, PageResult, non_empty, not_found,
            shards::{self, RenderedRows, ShardListPart, ShardedList},
        },
        widgets::{
            badge, breadcrumbs, card, cluster_link, definition_entry, link, paragraphs,
            relative_time, render_next_steps, text_with_code_spans, text_with_times, timestamp,
        },
    },
};

use quorate_explain::{LossView, advice};

pub(crate) async fn shard_part(
    api: &ApiState,
    filters: ListFilters,
) -> Result<ShardListPart, Refusal> {
    let query = Query::try_from_uri(&filters.api_query()?);
    let Json(page) = lists::list_losses(api, query, filters.search()).await?;
    let now = api.handle.state().now();
    let rows = page.items.iter().map(|loss| {
        let cells = [
            link("losses", loss.id, loss.id.short()),
            cluster_link(&loss.cluster),
            badge(&loss.state),
            text_with_times(&loss.bounds.text),
            relative_time(loss.at, now),
        ];
        (loss.id.to_string(), cells)
    });
    Ok(RenderedRows::new(0, page.items.len(), rows).into())
}

pub(crate) async fn list_page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    filters: ListFilters,
) -> PageResult {
    let (ShardListPart { rows, .. }, missing) = shards::collect_from_shards(
        &api,
        ShardedList::Losses,
        &filters,
        shard_part(&api, filters.clone()),
    )
    .await?;
    let cluster = non_empty(&filters.cluster);
    let empty = ["No data loss recorded", "A record appears here after a rebuild or restore."];
    let body = html! {
        header.title {
            h1 { "Losses" @if let Some(cluster) = cluster { " in " (cluster) } }
            p { "Writes that an etcd rebuild or restore may have lost." }
        }
        (missing)
        section.card {
            (filters.form(&[filters.state_menu("Any state", &["possible", "acknowledged"]), filters.period_menu()]))
            (filters.results("losses", empty, ["Record", "Cluster", "State", "Data loss", "Recorded"], &rows))
        }
    };
    Ok(live_page(&identity, NavSection::Losses, "Losses", cluster, body))
}

pub(crate) async fn detail_page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    Path(id): Path<String>,
) -> PageResult {
    let parsed = ids::loss(&api, &id).await?;
    let loss = api.read_state(move |state| {
        state.cell_of_loss(parsed?)?.state.losses.get(&parsed?).map(LossView::new)
    });
    let loss = loss.await?.ok_or_else(|| not_found("loss", &id))?;
    let title = format!("Data loss record for {}", loss.cluster);
    let body = html! {
        header.title { (breadcrumbs(&loss.cluster, loss.id.short())) h1 { (title) } (badge(&loss.state)) }
        @if let Some(ack) = &loss.acknowledged {
            p.notice.ok { "Acknowledged by " (ack.by) " at " (timestamp(ack.at)) ": " (ack.reason) }
        }
        div #overview .columns {
            div.stack { (loss_extent_card(&identity, &loss)) (next_step_card(&loss)) }
            (details_card(&loss))
        }
    };
    Ok(live_page(&identity, NavSection::Losses, &title, Some(loss.cluster.as_str()), body))
}

/// The advice to acknowledge the loss, which here needs no link.
fn next_step_card(loss: &LossView) -> Markup {
    render_next_steps(advice::loss_steps(loss).pop().as_slice(), &format!("/ui/losses/{}", loss.id))
}

fn loss_extent_card(identity: &CallerIdentity, loss: &LossView) -> Markup {
    let (bounds, is_open) = (&loss.bounds, loss.state == "possible");
    let body = html! {
        p.message.loss[is_open] { (text_with_times(&bounds.text)) }
        dl.facts {
            dt { "Kept" } dd { "Revision " (loss.retained_revision) " from " (loss.survivor) }
            dt { "Last seen" } dd { "Revision " (bounds.last_seen_revision) }
            dt { "Basis" } dd { ul { @for line in &bounds.rests_on { li { (text_with_code_spans(line)) } } } }
            (definition_entry("Unread data", paragraphs(&bounds.locations)))
            (definition_entry("Clients", paragraphs(&loss.clients)))
        }
        @if let Some(restart) = paragraphs(loss.restart.as_slice()).filter(|_| loss.state != "none") { div.notice.warn { (restart) } }
        @if is_open { (commands::acknowledge_loss_control(identity, loss)) }
    };
    card("Extent of the loss", body)
}

fn details_card(loss: &LossView) -> Markup {
    let body = html! {
        dl.facts {
            (definition_entry("Recorded", Some(timestamp(loss.at))))
            (definition_entry("Run", (!loss.run.0.is_nil()).then(|| link("runs", loss.run, loss.run.short()))))
            @for (member, reason) in &loss.excluded { dt { "Not used" } dd { (member) ": " (reason) } }
            (definition_entry("Discarded WAL entries", loss.discarded_entries))
            dt { "Raft" } dd { "Term " (loss.raft_term) ", index " (loss.raft_index) }
            (definition_entry("etcd version", non_empty(&loss.version)))
        }
    };
    card("Details", body)
}
