//! The filter form and the paging that all lists share.

use axum::http::Uri;
use maud::{Markup, html};

use super::{ListFilters, PERIODS, ROWS_MAX, non_empty, shards::RenderedRows};
use crate::{
    error::Refusal,
    routes::lists::Search,
    ui::widgets::{empty_placeholder, next_page_link, percent_encode, state_label, table},
};

impl ListFilters {
    /// The text of the search field. It includes `cluster`, which links set.
    fn search_text(&self) -> String {
        let cluster = non_empty(&self.cluster).map(|name| format!("cluster={name} "));
        (cluster.unwrap_or_default() + &self.q).trim().to_owned()
    }

    pub(super) fn search(&self) -> Search {
        Search::new(&self.search_text())
    }

    /// The filters that are set.
    fn active(&self) -> Vec<(&str, &str)> {
        let all = [
            ("q", &self.q),
            ("cluster", &self.cluster),
            ("response", &self.response),
            ("playbook", &self.playbook),
            ("state", &self.state),
            ("since", &self.since),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, non_empty(value)?))).collect()
    }

    /// The API query for one page. It asks for one extra row, which shows whether another page follows.
    pub(super) fn api_query(&self) -> Result<Uri, Refusal> {
        let limit = (ROWS_MAX + 1).to_string();
        let mut pairs = self.active();
        pairs.retain(|(name, _)| *name != "q");
        pairs.push(("limit", limit.as_str()));
        pairs.extend(non_empty(&self.after).map(|after| ("after", after)));
        let uri = format!("/?{}", query_string(&pairs)).parse::<Uri>();
        uri.map_err(|error| Refusal::Usage(error.to_string()))
    }

    /// The search field, followed by the list's `menus`.
    pub(super) fn form(&self, menus: &[Markup]) -> Markup {
        html! {
            form.filters.several role="search" {
                input type="search" name="q" value=(self.search_text()) aria-label="Search" placeholder="Name or label=value";
                @for menu in menus { (menu) }
                button { "Filter" }
            }
        }
    }

    /// The menu of `states`. `unset` names what is listed without a choice.
    pub(super) fn state_menu(&self, unset: &str, states: &[&str]) -> Markup {
        select(
            "state",
            "State",
            unset,
            &self.state,
            states.iter().map(|state| (*state, state_label(state))),
        )
    }

    pub(super) fn period_menu(&self) -> Markup {
        select(
            "since",
            "Period",
            "Any time",
            &self.since,
            PERIODS.map(|(value, name)| (value, format!("Last {name}"))),
        )
    }

    /// One page of `kind`, such as "runs". `empty` is the title and hint for a list that is empty without any filter.
    pub(super) fn results<const N: usize>(
        &self,
        kind: &str,
        empty: [&str; 2],
        headings: [&str; N],
        rows: &RenderedRows,
    ) -> Markup {
        let content = (rows.total > 0).then(|| table(headings, rows.page::<N>(0)));
        self.paged(kind, empty, content, rows.next_page_cursor())
    }

    /// Like `results`, for a table that is already rendered.
    pub(super) fn paged(
        &self,
        kind: &str,
        [title, hint]: [&str; 2],
        table: Option<Markup>,
        next: Option<&str>,
    ) -> Markup {
        let (active, is_first_page) = (self.active(), non_empty(&self.after).is_none());
        html! {
            @if let Some(table) = table {
                (table)
            } @else if active.is_empty() && is_first_page {
                (empty_placeholder(title, hint))
            } @else {
                (empty_placeholder(&format!("No {kind} match"), "Change the search or the filters."))
            }
            div.actions {
                @if !is_first_page { a.button href={ "?" (query_string(&active)) } { "First page" } }
                (next_page_link(&active, next))
            }
        }
    }
}

fn query_string(pairs: &[(&str, &str)]) -> String {
    let encoded = pairs.iter().map(|(name, value)| format!("{name}={}", percent_encode(value)));
    encoded.collect::<Vec<_>>().join("&")
}

/// A menu of values with their labels. A `chosen` value that it lacks, such as a removed playbook, is added.
pub(super) fn select<'a>(
    name: &str,
    label: &str,
    unset: &str,
    chosen: &'a str,
    options: impl IntoIterator<Item = (&'a str, String)>,
) -> Markup {
    let mut options: Vec<_> = options.into_iter().collect();
    if !chosen.is_empty() && options.iter().all(|(value, _)| *value != chosen) {
        options.push((chosen, chosen.to_owned()));
    }
    html! {
        select name=(name) aria-label=(label) {
            option value="" { (unset) }
            @for (value, text) in options { option value=(value) selected[value == chosen] { (text) } }
        }
    }
}
