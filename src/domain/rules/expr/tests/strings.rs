//! Tests the methods of CEL's strings extension.

use super::check_cases;

#[test]
fn positions_count_code_points() {
    check_cases(&[
        ("'héllo'.charAt(1)", r#""é""#),
        ("'héllo'.charAt(5)", r#""""#),
        ("'héllo'.substring(2)", r#""llo""#),
        ("'héllo'.substring(1, 3)", r#""él""#),
        ("'héllo'.substring(5, 5)", r#""""#),
        ("'héllo mellow'.indexOf('llo')", "2"),
        ("'héllo mellow'.indexOf('llo', 3)", "8"),
        ("'héllo'.indexOf('', 2)", "2"),
        ("''.indexOf('x')", "-1"),
        ("'héllo mellow'.lastIndexOf('llo')", "8"),
        ("'héllo mellow'.lastIndexOf('llo', 8)", "8"),
        ("'héllo mellow'.lastIndexOf('llo', 7)", "2"),
        ("'héllo'.lastIndexOf('')", "5"),
        ("'aéa'.lastIndexOf('a', 1)", "0"),
        ("'héllo'.lastIndexOf('x')", "-1"),
    ]);
}

#[test]
fn strings_are_transformed() {
    check_cases(&[
        ("'ÉtCd'.lowerAscii()", r#""Étcd""#),
        ("'étCd'.upperAscii()", r#""éTCD""#),
        (r"int(' \t42\n'.trim())", "42"),
        ("'a.b.c'.replace('.', '-')", r#""a-b-c""#),
        ("'a.b.c'.replace('.', '-', 1)", r#""a-b.c""#),
        ("'a.b.c'.replace('.', '-', 0)", r#""a.b.c""#),
        ("'a.b.c'.replace('.', '', -1)", r#""abc""#),
        ("'aé'.replace('', '_')", r#""_a_é_""#),
        ("'web1:9100'.split(':')[0]", r#""web1""#),
        ("'a,b,'.split(',')", r#"["a","b",""]"#),
        ("'a,b,c'.split(',', 2)", r#"["a","b,c"]"#),
        ("'a,b,c'.split(',', 0)", "[]"),
        ("'a,b'.split(',', -1)", r#"["a","b"]"#),
        ("''.split(',')", r#"[""]"#),
        ("''.split('')", "[]"),
        ("'aéc'.split('')", r#"["a","é","c"]"#),
        ("'aéc'.split('', 2)", r#"["a","éc"]"#),
        ("['a', 'b'].join()", r#""ab""#),
    ]);
}

#[test]
fn invalid_string_calls_are_reported() {
    check_cases(&[
        ("'é'.charAt(2)", "! index 2 is outside a string of size 1"),
        ("'abc'.substring(-1)", "! index -1 is outside a string of size 3"),
        ("'abc'.substring(2, 1)", "! the substring ends before it starts"),
        ("'abc'.indexOf('a', 4)", "! index 4 is outside a string of size 3"),
        ("params.n.trim()", "! trim() cannot be applied to int"),
        ("'abc'.split('b', params.ok)", "! split() cannot be applied to string, string, string"),
        ("a.b.trim()", "? a.b"),
        ("'abc'.trim(' ')", "check: trim does not take 1 argument"),
        ("'abc'.replace('a')", "check: replace does not take 1 argument"),
        ("'abc'.charAt('a')", "check: expected int, found string"),
        ("etcd.voters.trim()", "check: expected string, found int"),
    ]);
}

#[test]
fn growing_string_exceeds_cost_limit() {
    let grow = format!(".replace('a', '{}')", "a".repeat(500));
    check_cases(&[(format!("'a'{}", grow.repeat(4)).as_str(), "spent")]);
}
