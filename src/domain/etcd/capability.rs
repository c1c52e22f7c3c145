//! Whether a cluster could be repaired tonight: what a repair needs, tried while nothing is wrong.

use miniz_oxide::{deflate::compress_to_vec, inflate::decompress_to_vec};
use serde::{Deserialize, Serialize};

/// Something that a repair needs: a closed list, the label `what` of `quorate_capability_ok`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Capability {
    /// Its hosts can be reached, and quorate there is of the same version.
    Host,
    /// The hosts' clocks go as ours.
    Clock,
    /// Whether a member runs can be told.
    Service,
    /// `etcd` and `etcdutl` are there, new enough, and data can be moved.
    Tools,
    /// A member's data is where the inventory says.
    Data,
    /// There is a place for copies and snapshots, with room.
    Backups,
    /// Every member answers at its client port.
    Client,
    /// The cluster answers a linearizable read.
    Read,
    /// etcd's user may do what a repair does.
    Rights,
    /// No certificate ends soon.
    Certificates,
    /// The API lets quorate read nodes and their leases.
    Kubernetes,
    /// Prometheus has all members.
    Prometheus,
    /// The Alertmanager answers.
    Alertmanager,
    /// Alerts of the cluster find their way here.
    Alerts,
    /// The inventory fits the members that etcd lists, and what their hosts show.
    Inventory,
    /// The files are in force, and a response is among them.
    Rules,
}

impl Capability {
    /// All, in the order in which they are shown.
    pub const ALL: [Self; 16] = [
        Self::Host,
        Self::Clock,
        Self::Service,
        Self::Tools,
        Self::Data,
        Self::Backups,
        Self::Client,
        Self::Read,
        Self::Rights,
        Self::Certificates,
        Self::Kubernetes,
        Self::Prometheus,
        Self::Alertmanager,
        Self::Alerts,
        Self::Inventory,
        Self::Rules,
    ];

    /// The word in labels and JSON.
    pub fn label(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Clock => "clock",
            Self::Service => "service",
            Self::Tools => "tools",
            Self::Data => "data",
            Self::Backups => "backups",
            Self::Client => "client",
            Self::Read => "read",
            Self::Rights => "rights",
            Self::Certificates => "certificates",
            Self::Kubernetes => "kubernetes",
            Self::Prometheus => "prometheus",
            Self::Alertmanager => "alertmanager",
            Self::Alerts => "alerts",
            Self::Inventory => "inventory",
            Self::Rules => "rules",
        }
    }
}

/// What was found of one of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// What was tried.
    pub what: Capability,
    /// On which host, member or API.
    pub of: String,
    /// Whether a repair can rely on it.
    pub ok: bool,
    /// What was seen; where it is not good, what to do.
    pub text: String,
}

impl Finding {
    /// What was found: `Err` says what is wrong and what to do.
    pub fn new(
        what: Capability,
        of: &(impl ToString + ?Sized),
        found: Result<String, String>,
    ) -> Self {
        let ok = found.is_ok();
        let text = found.unwrap_or_else(|wrong| wrong);
        Self { what, of: of.to_string(), ok, text }
    }
}

/// Findings as a cell keeps them, in one packed text: they say much the same of each member, and took a tenth of the memory of 10,000 clusters.
#[derive(Clone, Debug)]
pub struct Findings {
    /// What, whether it is good, and the lengths of its two texts.
    rows: Box<[(Capability, bool, [u16; 2])]>,
    texts: Box<[u8]>,
}

impl From<&[Finding]> for Findings {
    /// Of each text the first 64 KiB.
    fn from(found: &[Finding]) -> Self {
        let mut texts = String::new();
        let mut add = |text: &String| {
            let length = text.floor_char_boundary(u16::MAX.into());
            texts.push_str(&text[..length]);
            u16::try_from(length).expect("it was cut to that")
        };
        let rows = found.iter().map(|one| (one.what, one.ok, [&one.of, &one.text].map(&mut add)));
        let rows = rows.collect();
        Self { rows, texts: compress_to_vec(texts.as_bytes(), 6).as_slice().into() }
    }
}

impl Findings {
    /// Whether any that is not good is about such a thing; nothing is unpacked for that.
    pub fn lacks(&self, such: impl Fn(Capability) -> bool) -> bool {
        self.rows.iter().any(|&(what, ok, _)| !ok && such(what))
    }

    /// What was tried, and whether it is good; nothing is unpacked for that either.
    pub fn outcomes(&self) -> impl Iterator<Item = (Capability, bool)> {
        self.rows.iter().map(|&(what, ok, _)| (what, ok))
    }

    /// In their order.
    pub fn iter(&self) -> impl Iterator<Item = Finding> {
        let (texts, mut at) = (decompress_to_vec(&self.texts).expect("it was packed here"), 0);
        self.rows.iter().map(move |&(what, ok, lengths)| {
            let [of, text] = lengths.map(|length| {
                let text = &texts[at..][..length.into()];
                at += text.len();
                String::from_utf8_lossy(text).into_owned()
            });
            Finding { what, of, ok, text }
        })
    }
}
