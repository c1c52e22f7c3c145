//! Merges the API's lists over all shards.

use std::collections::BTreeMap;

use axum::{
    Json,
    http::request::Parts,
    response::{IntoResponse as _, Response},
};
use futures::future::join_all;
use serde::Serialize;
use serde_json::Value;

use super::{Replica, peer, routing::query_params};
use crate::{error::Refusal, routes::lists::LIMIT_DEFAULT};
use quorate_explain::Page;

#[derive(Default, Serialize)]
struct MergedPage {
    items: Vec<Value>,
    next: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_shards: Vec<String>,
}

pub(super) async fn merge_shard_lists(
    replica: &Replica,
    kind: &str,
    request: &Parts,
) -> Result<Response, Refusal> {
    let query = query_params(request);
    let limit = query.get("limit").and_then(|limit| limit.parse().ok()).unwrap_or(LIMIT_DEFAULT);
    let list = ShardedListRequest { replica, request, query, limit };
    let merged = match kind {
        "alerts" => list.concatenate().await?,
        "clusters" => list.interleave("name", false).await?,
        _ => list.interleave("id", true).await?,
    };
    Ok(Json(merged).into_response())
}

struct ShardedListRequest<'a> {
    replica: &'a Replica,
    request: &'a Parts,
    query: BTreeMap<String, String>,
    limit: usize,
}

impl ShardedListRequest<'_> {
    /// One shard's page, or `None` if the shard is unavailable.
    async fn fetch_shard_page(
        &self,
        shard: &str,
        query: &BTreeMap<String, String>,
    ) -> Result<Option<Page<Value>>, Refusal> {
        let mut url = reqwest::Url::parse("http://localhost").expect("a valid URL");
        url.query_pairs_mut().extend_pairs(query);
        let target = format!("{}?{}", self.request.uri.path(), url.query().unwrap_or_default());
        let page = async {
            peer::decode_json_response(
                self.replica.get_from_shard(shard, &target, &self.request.headers).await?,
            )
            .await
        };
        match page.await {
            Err(Refusal::Unavailable(_)) => Ok(None),
            page => page.map(Some),
        }
    }

    /// Merges pages by `key`, which must be unique across shards so that one cursor serves them all.
    async fn interleave(&self, key: &str, is_descending: bool) -> Result<MergedPage, Refusal> {
        let placement = self.replica.fleet.placement();
        let pages: Vec<_> =
            placement.shards().map(|shard| self.fetch_shard_page(shard, &self.query)).collect();
        let pages = join_all(pages).await;
        let (mut merged, mut has_more) = (MergedPage::default(), false);
        for (shard, page) in placement.shards().zip(pages) {
            match page? {
                Some(page) => {
                    has_more |= page.next.is_some();
                    merged.items.extend(page.items);
                }
                None => merged.missing_shards.push(shard.to_owned()),
            }
        }
        merged.items.sort_by(|one, other| one[key].as_str().cmp(&other[key].as_str()));
        if is_descending {
            merged.items.reverse();
        }
        has_more |= merged.items.len() > self.limit;
        merged.items.truncate(self.limit);
        merged.next = merged
            .items
            .last()
            .filter(|_| has_more)
            .and_then(|last| last[key].as_str())
            .map(str::to_owned);
        Ok(merged)
    }

    /// Lists one shard after another. Used for alerts, which each shard numbers separately. The cursor is
    /// `SHARD:CURSOR`.
    async fn concatenate(&self) -> Result<MergedPage, Refusal> {
        let cursor = self.query.get("after").map_or(Some(("", "")), |after| after.split_once(':'));
        let (first, after) = cursor.ok_or_else(|| {
            Refusal::Usage("`after` must be the `next` value of the previous page.".into())
        })?;
        let (placement, mut merged) = (self.replica.fleet.placement(), MergedPage::default());
        let shards: Vec<_> = placement.shards().filter(|shard| *shard >= first).collect();
        for shard in shards {
            let mut query = self.query.clone();
            query.remove("after");
            if shard == first && !after.is_empty() {
                query.insert("after".into(), after.into());
            }
            if !merged.items.is_empty() {
                if merged.items.len() >= self.limit {
                    merged.next = Some(format!("{shard}:"));
                    break;
                }
                query.insert("limit".into(), (self.limit - merged.items.len()).to_string());
            }
            let Some(page) = self.fetch_shard_page(shard, &query).await? else {
                merged.missing_shards.push(shard.to_owned());
                continue;
            };
            merged.items.extend(page.items);
            if let Some(next) = page.next {
                merged.next = Some(format!("{shard}:{next}"));
                break;
            }
        }
        Ok(merged)
    }
}
