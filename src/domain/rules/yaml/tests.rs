//! Tests the values and spans of well-formed and hostile YAML.

use super::{Node, ScalarValue, YamlValue, documents, locate};
use crate::rules::diagnostic::line_and_column;

fn parse_root(text: &str) -> Node {
    let (documents, problems) = documents(text);
    assert_eq!(problems, [], "{text}");
    documents.into_iter().next().unwrap().root
}

#[track_caller]
fn assert_yaml_problems(text: &str, expected: &[(&str, usize, usize)]) {
    let (_, problems) = documents(text);
    let found: Vec<_> = problems
        .iter()
        .map(|(code, span, ..)| {
            let (line, column) = line_and_column(text, span.start);
            (code.id, line, column)
        })
        .collect();
    assert_eq!(found, expected, "{text}\n{problems:?}");
}

#[test]
fn yaml_errors_report_position() {
    assert_yaml_problems("a: 1\nb: [1, 2\nc: 3\n", &[("Q001", 2, 4)]);
    assert_yaml_problems("a: {b: [1, 2}\nc: 3\n", &[("Q001", 1, 8)]);
    assert_yaml_problems("a: {b: 1,\n\n  # x\nc: ${d}\ne: [1]\n", &[("Q001", 1, 4)]);
    assert_yaml_problems("a: [1,\n  'x' 'y']\n", &[("Q001", 2, 7)]);
    assert_yaml_problems("a: 1\nb: 2\na: 3\nc: {x: 1, x: 2}\n", &[("Q002", 4, 11), ("Q002", 3, 1)]);
    assert_yaml_problems("a: &x [*x]\n", &[("Q003", 1, 8)]);
    assert_yaml_problems("a: &x 1\nc: {<<: *x}\n", &[("Q003", 2, 5)]);
    assert_yaml_problems("a: {'<<': 1}\n", &[]);
    assert_yaml_problems("when: !ready\n", &[("Q004", 1, 7)]);
    assert_yaml_problems("x:\n  - when: !etcd.members[m].serving\n", &[("Q004", 2, 11)]);
    assert_yaml_problems(
        "a: {m: ${m}, n: \"${n}\"}\nb: [${x}]\n",
        &[("Q005", 1, 8), ("Q005", 2, 5)],
    );
    assert_yaml_problems(&format!("{}1{}", "[".repeat(40), "]".repeat(40)), &[("Q006", 1, 33)]);
    assert_yaml_problems(&"- 1\n".repeat(super::NODES_MAX), &[("Q006", super::NODES_MAX - 2, 3)]);
    assert_yaml_problems(&" ".repeat(super::FILE_BYTES_MAX + 1), &[("Q006", 1, 1)]);
    assert_yaml_problems("? [a]\n: 1\n", &[("Q007", 1, 3)]);
    assert_yaml_problems("a: 'not closed\n", &[("Q001", 1, 4)]);
}

#[test]
fn hints_skip_quotes_comments_and_blocks() {
    let fine = "a: '{x: ${y}}' # {${z}}\nb: >-\n  {${x}}\n  when: !x\nc: x ! y ${z}\nd: {e: 'it''s', f: \"!x\"}\n";
    assert_yaml_problems(fine, &[]);
    assert_yaml_problems(&format!("{fine}g: {{h: ${{i}}}}\n"), &[("Q005", 7, 8)]);
}

#[test]
fn scalars_follow_yaml_typing() {
    let node = parse_root(
        "a: 1\nb: true\nc: y\nd: '1'\ne: 1.5\nf:\ng: 30s\nh: >-\n  x\n  y\ni: |\n  x\n   y\nj: 010\n",
    );
    let YamlValue::Map(pairs) = &node.kind else { panic!() };
    let values: Vec<_> = pairs
        .iter()
        .map(|(_, node)| match &node.kind {
            YamlValue::Scalar(value, _) => value.clone(),
            YamlValue::Seq(_) | YamlValue::Map(_) => panic!("{node:?}"),
        })
        .collect();
    let text = |text: &str| ScalarValue::Str(text.into());
    assert_eq!(values[0], ScalarValue::Int(1));
    assert_eq!(values[1], ScalarValue::Bool(true));
    assert_eq!(values[2..4], [text("y"), text("1")]);
    assert_eq!(values[4..6], [ScalarValue::Float(1.5), ScalarValue::Null]);
    assert_eq!(values[6..9], [text("30s"), text("x y"), text("x\n y\n")]);
    assert_eq!(values[9], text("010"));
}

#[test]
fn several_documents_keep_their_comments() {
    let text = "# one\na: 1\n---\n# two\nb: 2\n";
    let (documents, problems) = documents(text);
    assert!(problems.is_empty());
    let texts: Vec<_> = documents.iter().map(|document| &text[document.span.clone()]).collect();
    assert_eq!(texts.len(), 2);
    assert!(texts[0].contains("# one") && texts[0].contains("a: 1"), "{texts:?}");
    assert!(texts[1].contains("# two") && texts[1].contains("b: 2"), "{texts:?}");
}

#[track_caller]
fn assert_source_location(text: &str, wanted: &str) {
    let node = parse_root(text);
    let node = node.get("a").unwrap();
    let value = node.as_str().unwrap();
    let at = value.find(wanted).unwrap();
    let place = locate(text, node, &(at..at + wanted.len()));
    let found = &text[place.clone()];
    let squeezed = found.split_whitespace().collect::<Vec<_>>().join(" ");
    let expected = wanted.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(squeezed, expected, "{text} {place:?}");
}

#[test]
fn value_offsets_map_to_file() {
    assert_source_location("a: x && yy\n", "yy");
    assert_source_location("a: 'x && yy'\n", "yy");
    assert_source_location("a: \"x && yy\"\n", "yy");
    assert_source_location("a: 'it''s yy'\n", "yy");
    assert_source_location("a: \"it\\\"s \\u00e4 yy\"\n", "yy");
    assert_source_location("a: >-\n    x &&\n    zz\n    && yy.b\nb: 1\n", "yy.b");
    assert_source_location("a: >-\n    x &&\n      zz\n    && yy.b\nb: 1\n", "zz");
    assert_source_location("a: |\n    x &&\n      zz\n    && yy.b\nb: 1\n", "zz\n&& yy");
    assert_source_location("a: x\n  and yy\n", "yy");
    assert_source_location("b:\n- 1\na: >-\n  ä yy\n", "yy");
    assert_source_location("a: \"x\n   \\\n   yy\"\n", "yy");
}

#[test]
fn end_offset_maps_to_scalar_end() {
    let text = "a: 'x &&'\nb: 1\n";
    let node = parse_root(text);
    assert_eq!(locate(text, node.get("a").unwrap(), &(4..4)), 8..8);
}

#[test]
fn merge_prefers_own_then_earlier_keys() {
    let text = "a: [&x {b: x, c: x}, &y {c: y, d: y}]\nm: {<<: [*x, *y], b: own}\n";
    let (documents, problems) = documents(text);
    assert!(problems.is_empty(), "{problems:?}");
    let merged = documents[0].root.get("m").unwrap();
    assert_eq!(
        ["b", "c", "d"].map(|key| merged.get(key).unwrap().as_str().unwrap()),
        ["own", "x", "y"]
    );
}

#[test]
fn alias_expansion_is_bounded() {
    let level =
        |n: usize| format!("a{n}: &a{n} [{}]\n", vec![format!("*a{}", n - 1); 9].join(", "));
    let nested = (1..12).map(level).fold("a0: &a0 x\n".to_owned(), |text, line| text + &line);
    let long = format!("a: &a {}\nb: [*a, *a, *a]\n", "x".repeat(500_000));
    for text in [nested, long] {
        let ids: Vec<_> = documents(&text).1.iter().map(|(code, ..)| code.id).collect();
        assert_eq!(ids, ["Q006"]);
    }
}

#[test]
fn plain_scalar_is_not_a_document() {
    for value in ["--- x".to_owned(), format!("--- {}", "[".repeat(200_000))] {
        let root = parse_root(&format!("a: {value}\n"));
        assert_eq!(root.get("a").unwrap().as_str(), Some(value.as_str()));
    }
}

#[test]
fn syntax_hints_are_limited() {
    let long_line = format!("{}x{}\n", " ".repeat(200_000), "[".repeat(200_000));
    let text = format!("]\n{long_line}{}", "- !x\n".repeat(1000));
    let ids: Vec<_> = documents(&text).1.iter().map(|(code, ..)| code.id).collect();
    assert_eq!(ids, ["Q004"; 100]);
}

#[test]
fn duplicate_keys_in_long_file() {
    let (_, problems) = documents(&format!("{}{}", "\n".repeat(200_000), "a: b\n".repeat(9000)));
    assert_eq!(problems.len(), 8999);
    assert!(problems[8998].2.ends_with("line 200001"), "{}", problems[8998].2);
}

#[test]
fn escaped_line_breaks_fit_stack() {
    assert_source_location(&format!("a: \"x{}yy\"\n", "\\\n ".repeat(50_000)), "yy");
}
