//! The position of a step in a run: its name, and the enclosing loops and calls.
//!
//! `rejoin[m2].add` is the step `add` in the iteration `m2` of the loop `rejoin`. `fix.stop` is the step `stop` of the
//! playbook that the step `fix` calls. Paths are structured, because an item may contain `.`, `]` or `/`. The text form
//! escapes ambiguous characters with a backslash.

use std::{fmt, str::FromStr, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A position in a run: a step, or a loop iteration such as `rejoin[m2]`. The empty path is the run itself.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Path(Vec<Seg>);

/// One segment: a step, or one iteration of a loop.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seg {
    /// The step's name.
    pub name: Arc<str>,
    /// The loop item, if the segment is an iteration.
    pub item: Option<Arc<str>>,
}

impl Path {
    /// The run itself: the scope of its outermost steps.
    pub fn root() -> Self {
        Self::default()
    }

    /// A step in this scope.
    #[must_use]
    pub fn step(&self, name: impl Into<Arc<str>>) -> Self {
        self.with_segment(Seg { name: name.into(), item: None })
    }

    /// The scope of this loop's iteration for `item`.
    #[must_use]
    pub fn iteration(&self, item: impl Into<Arc<str>>) -> Self {
        let mut segs = self.0.clone();
        if let Some(last) = segs.last_mut() {
            last.item = Some(item.into());
        }
        Self(segs)
    }

    fn with_segment(&self, seg: Seg) -> Self {
        let mut segs = Vec::with_capacity(self.0.len() + 1);
        segs.extend_from_slice(&self.0);
        segs.push(seg);
        Self(segs)
    }

    /// The segments, outermost first.
    pub fn segs(&self) -> &[Seg] {
        &self.0
    }

    /// The enclosing scope. The root is its own scope.
    #[must_use]
    pub fn scope(&self) -> Self {
        Self(self.0[..self.0.len().saturating_sub(1)].to_vec())
    }

    /// The name of the step or loop; empty for the root.
    pub fn name(&self) -> &str {
        self.0.last().map_or("", |seg| &seg.name)
    }

    /// The loop that this is an iteration of.
    pub fn loop_of_iteration(&self) -> Option<Self> {
        let last = self.0.last().filter(|seg| seg.item.is_some())?;
        Some(self.scope().step(Arc::clone(&last.name)))
    }

    /// Whether the path is `scope` or lies within it at any depth.
    pub fn is_in(&self, scope: &Self) -> bool {
        self.0.starts_with(&scope.0)
    }

    /// Whether the path is `step` or lies within one of its iterations or its called playbook.
    pub fn belongs_to_step(&self, step: &Self) -> bool {
        let Some((last, enclosing)) = step.0.split_last() else { return true };
        self.0.starts_with(enclosing)
            && self.0.get(enclosing.len()).is_some_and(|seg| {
                seg.name == last.name && (last.item.is_none() || seg.item == last.item)
            })
    }

    /// Whether the path is empty, and so denotes the run itself.
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of enclosing loops and calls.
    pub fn depth(&self) -> usize {
        self.0.len().saturating_sub(1)
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, seg) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str(".")?;
            }
            escape(&seg.name, &['\\', '.', '[', ']'], f)?;
            if let Some(item) = &seg.item {
                f.write_str("[")?;
                escape(item, &['\\', ']'], f)?;
                f.write_str("]")?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Writes `text` with a backslash before each character in `marks`. Also escapes control characters, because paths
/// appear in log lines.
fn escape(text: &str, marks: &[char], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    for c in text.chars() {
        if c.is_control() {
            write!(f, "\\u{{{:x}}}", u32::from(c))?;
        } else if marks.contains(&c) {
            write!(f, "\\{c}")?;
        } else {
            write!(f, "{c}")?;
        }
    }
    Ok(())
}

/// The error for a string that is not a valid path.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a step path; expected a path such as rejoin[m2].add")]
pub struct PathError(String);

impl FromStr for Path {
    type Err = PathError;

    fn from_str(text: &str) -> Result<Self, PathError> {
        if text.is_empty() {
            return Ok(Self::root());
        }
        let invalid = || PathError(text.to_owned());
        let mut rest = text.chars();
        let mut segs = Vec::new();
        loop {
            let (name, end) =
                read_escaped_token(&mut rest, &['.', '['], &[']']).ok_or_else(invalid)?;
            if name.is_empty() {
                return Err(invalid());
            }
            let mut item = None;
            let mut end = end;
            if end == Some('[') {
                let (inside, closed) =
                    read_escaped_token(&mut rest, &[']'], &[]).ok_or_else(invalid)?;
                closed.ok_or_else(invalid)?;
                item = Some(Arc::from(inside));
                end = rest.next();
            }
            segs.push(Seg { name: name.into(), item });
            match end {
                None => return Ok(Self(segs)),
                Some('.') => {}
                Some(_) => return Err(invalid()),
            }
        }
    }
}

/// Reads up to and including one of `ends`. Returns `None` for an invalid escape or a character in `refused`.
fn read_escaped_token(
    rest: &mut std::str::Chars<'_>,
    ends: &[char],
    refused: &[char],
) -> Option<(String, Option<char>)> {
    let mut out = String::new();
    while let Some(c) = rest.next() {
        if ends.contains(&c) {
            return Some((out, Some(c)));
        }
        if refused.contains(&c) {
            return None;
        }
        if c != '\\' {
            out.push(c);
            continue;
        }
        match rest.next()? {
            'u' if rest.as_str().starts_with('{') => {
                let (digits, after) = rest.as_str()[1..].split_once('}')?;
                out.push(char::from_u32(u32::from_str_radix(digits, 16).ok()?)?);
                *rest = after.chars();
            }
            escaped => out.push(escaped),
        }
    }
    Some((out, None))
}

impl Serialize for Path {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Path {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<'de, str>::deserialize(from)?;
        text.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[track_caller]
    fn assert_path_round_trips(path: &Path, text: &str) {
        assert_eq!(path.to_string(), text);
        assert_eq!(text.parse::<Path>().as_ref(), Ok(path), "{text}");
    }

    #[test]
    fn special_characters_are_escaped() {
        let root = Path::root();
        assert_path_round_trips(&root, "");
        assert_path_round_trips(&root.step("rejoin"), "rejoin");
        assert_path_round_trips(&root.step("rejoin").iteration("m2").step("add"), "rejoin[m2].add");
        assert_path_round_trips(&root.step("fix").step("stop"), "fix.stop");
        assert_path_round_trips(
            &root.step("a").iteration("http://10.0.0.1:2380/x").step("b"),
            "a[http://10.0.0.1:2380/x].b",
        );
        assert_path_round_trips(&root.step("a").iteration("x].b").step("c"), r"a[x\].b].c");
        assert_path_round_trips(&root.step("a").iteration("\\u{41}").step("c"), r"a[\\u{41}].c");
        assert_path_round_trips(&root.step("a").iteration("\n").step("c"), r"a[\u{a}].c");
        assert_path_round_trips(&root.step("a").iteration(""), "a[]");
        for wrong in ["a.", ".a", "a[", "a[x", "a[x]b", "a]", "a[x]]", "a\\", r"\u{g}"] {
            assert!(wrong.parse::<Path>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn scope_contains_and_precedes_its_steps() {
        let of = |text: &str| text.parse::<Path>().unwrap();
        let scope = of("rejoin[m2]");
        assert!(of("rejoin[m2].add").is_in(&scope) && scope.is_in(&scope));
        assert!(!of("rejoin[m22].add").is_in(&scope) && !of("rejoin").is_in(&scope));
        assert!(
            of("rejoin[m2].add").belongs_to_step(&of("rejoin"))
                && of("rejoin").belongs_to_step(&of("rejoin"))
        );
        assert!(
            of("fix.a[x].b").belongs_to_step(&of("fix"))
                && !of("fixed").belongs_to_step(&of("fix"))
        );
        assert!(
            of("rejoin[m2].add").belongs_to_step(&scope) && !of("rejoin").belongs_to_step(&scope)
        );
        assert!(of("anything").is_in(&Path::root()));
        assert_eq!(of("rejoin[m2].add").scope(), scope);
        assert_eq!(scope.loop_of_iteration(), Some(of("rejoin")));
        assert!(scope < of("rejoin[m2].add") && of("rejoin[m2].add") < of("rejoin[m3]"));
    }

    proptest! {
        #[test]
        fn every_path_round_trips(segs in prop::collection::vec(("[a-z_.\\[\\]\\\\]{1,4}", prop::option::of(".{0,5}")), 0..4)) {
            let segs = segs.into_iter().map(|(name, item)| Seg {
                name: name.into(),
                item: item.map(Into::into),
            });
            let path = Path(segs.collect());
            prop_assert_eq!(path.to_string().parse::<Path>(), Ok(path.clone()));
            let json = serde_json::to_string(&path).unwrap();
            prop_assert_eq!(serde_json::from_str::<Path>(&json).unwrap(), path);
        }
    }
}
