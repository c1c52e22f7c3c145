//! Adversarial inputs. None may cause a panic, or overflow a small stack in a debug build.

use super::{bindings, eval_to_text, json_round_trip, large_cluster_bindings, schema};
use crate::rules::expr::{EvalError, Expr, MAX_SOURCE, Template, Value, template::split_segments};

/// Runs `work` on a thread with a stack of `kib` KiB. A panic or stack overflow fails the test.
fn run_with_stack_size(kib: usize, work: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(kib << 10).spawn(work).unwrap();
    thread.join().unwrap();
}

fn nested_source(open: &str, times: usize, inside: &str, close: &str) -> String {
    format!("{}{inside}{}", open.repeat(times), close.repeat(times))
}

#[test]
fn long_and_deep_inputs_never_crash() {
    let n = MAX_SOURCE;
    let mut texts = vec![
        nested_source("(", 2000, "1", ")"),
        nested_source("!(", 1300, "t", ")"),
        nested_source("a[", 1300, "0", "]"),
        nested_source("f(", 1300, "1", ")"),
        nested_source("has(", 800, "a.b", ")"),
        nested_source("[1].all(x,", 370, "t", ")"),
        format!("{}t", "!".repeat(n - 1)),
        format!("{}1", "-".repeat(n - 1)),
        format!("a{}", ".b".repeat(2000)),
        format!("a{}", "[0]".repeat(1300)),
        format!("a{}", ".f()".repeat(1000)),
        format!("[1]{}", ".map(x,x)".repeat(440)),
        format!("1{}", "+1".repeat(2040)),
        format!("1{}", "==1".repeat(1300)),
        format!("t{}", "||t".repeat(1300)),
        format!("t{}", "&&t".repeat(1300)),
        format!("{}1", "t?1:".repeat(1000)),
        format!("[{}1]", "1,".repeat(2000)),
        format!("({})", " ".repeat(n)),
    ];
    texts.extend(["(", "[", "{", "'", "@", "\\", "\0"].map(|text| text.repeat(n)));
    texts.push("🦀".repeat(1000));
    run_with_stack_size(2048, move || {
        for text in texts {
            let _outcome = eval_to_text(&text);
            let _split = split_segments(&format!("${{{text}}}")).is_ok();
        }
    });
}

#[test]
fn unusual_inputs_are_handled() {
    for text in [
        "",
        " ",
        "//",
        "\n\n\n(",
        "a.",
        ".a",
        "x{y:1}",
        "'a' 'b'",
        "b'x'",
        "`a`",
        "'\\u'",
        "'\\U00110000'",
        "'\\xé'",
        "99999999999999999999",
        "9223372036854775808",
        "1e999",
        "0x",
        "0xFFFFFFFFFFFFFFFFF",
        "has()",
        "has(1)",
        "[].all()",
        "[].all(1,2)",
        "all(x,y)",
        "duration()",
        "duration('9999999999999h')",
        "quorum()",
        "\u{feff}t",
    ] {
        assert!(eval_to_text(text).starts_with("check: "), "{text:?}: {}", eval_to_text(text));
    }
    assert_eq!(eval_to_text("t\r\n&& f"), "false");
    assert_eq!(eval_to_text("-9223372036854775808"), "-9223372036854775808");
    assert_eq!(eval_to_text("'a\\x41\\101\\u00e9\\n'"), "\"aAAé\\n\"");
    assert_eq!(eval_to_text("'''a'b\r\nc'''"), "\"a'b\\nc\"");
    assert_eq!(eval_to_text("t // the end"), "true");
}

/// The deepest allowed expressions can be compiled, evaluated and dropped on a quarter of a worker thread's stack.
#[test]
fn deepest_expressions_fit_small_stack() {
    let deepest = [
        nested_source("(", 46, "1", ")"),
        nested_source("!(", 47, "t", ")"),
        nested_source("[", 47, "t", "]"),
        nested_source("{'k':", 47, "t", "}"),
        nested_source("string(", 47, "t", ")"),
        nested_source("t ? 1 : (", 23, "1", ")"),
        format!("1{}", "+1".repeat(96)),
        format!("{}1{}", "1+(".repeat(47), ")".repeat(47)),
        format!("{}1{}{}", "(".repeat(47), "+1".repeat(96), ")".repeat(47)),
        format!("{}1{}{}", "1+(".repeat(47), "+1".repeat(96), ")".repeat(47)),
        format!("{}t{}", "(t||f&&".repeat(47), ")".repeat(47)),
        format!("params{}", ".b".repeat(96)),
        format!("{}'b'{}", "params[".repeat(47), "]".repeat(47)),
    ];
    run_with_stack_size(512, move || {
        for text in &deepest {
            let expr = Expr::compile(text, &schema());
            let expr = expr.unwrap_or_else(|problems| panic!("{text}: {}", problems[0]));
            let _outcome = json_round_trip(&expr).eval(&bindings());
        }
    });
}

#[test]
fn errors_name_the_exceeded_limit() {
    for (text, wanted) in [
        (" ".repeat(4097), "check: the expression is longer than 4096 bytes"),
        (nested_source("(", 49, "1", ")"), "check: nested deeper than 48"),
        (format!("1{}", "+1".repeat(97)), "check: more than 96 operators in a row"),
        (format!("a{}", ".b".repeat(97)), "check: more than 96 selections in a row"),
        (
            format!("{}1{}", "(".repeat(20), format!("{})", "+1".repeat(20)).repeat(20)),
            "check: operators nested deeper than 144",
        ),
    ] {
        assert_eq!(eval_to_text(&text), wanted, "{text}");
    }
    assert_eq!(eval_to_text(&nested_source("(", 47, "1", ")")), "1");
    assert_eq!(eval_to_text(&format!("t{}", "&&t".repeat(1300))), "true");
}

/// A list that takes a few hundred steps to build, and has 2^60 items when it is written out.
fn doubling_list() -> String {
    format!("[1]{}", ".map(x, [x, x])".repeat(60))
}

#[test]
fn huge_result_exhausts_fuel() {
    assert_eq!(eval_to_text(&doubling_list()), "spent");
    // Empty strings do not count towards the size limit of a template.
    let source = "${[nodes.map(n, '')].map(row, nodes.map(n, row))}";
    let template = Template::compile(source, &schema()).unwrap();
    assert_eq!(template.fill(&large_cluster_bindings()).err(), Some(EvalError::CostLimitExceeded));
}

#[test]
fn trace_omits_huge_readings() {
    let expr = Expr::compile(&format!("t && size({}[0]) == 2", doubling_list()), &schema());
    let trace = expr.unwrap().trace(&bindings(), &|_| false);
    assert_eq!(trace.value, Ok(Value::Bool(true)));
    let paths: Vec<_> = trace.readings.iter().map(|(path, _)| path.as_str()).collect();
    assert_eq!((paths, trace.is_truncated), (vec!["t"], true));
}

#[test]
fn result_depth_is_limited() {
    let nested = |open, close| {
        format!("[1]{}", format!(".map(x, {})", nested_source(open, 40, "x", close)).repeat(4))
    };
    let too_deep = "check: the result has lists nested deeper than 144";
    assert_eq!(eval_to_text(&nested("[", "]")), too_deep);
    assert_eq!(eval_to_text(&nested("{'k':", "}")), "spent");
}

#[test]
fn calls_pay_for_large_arguments() {
    let mut bindings = large_cluster_bindings();
    let zeros = Value::str("0".repeat(60_000));
    let blanks = Value::list(vec![Value::str(""); 60_000]);
    bindings.0.insert("params".into(), Value::map([("zeros", zeros), ("blanks", blanks)]));
    for body in [
        "int(params.zeros) == 0",
        "double(params.zeros) == 0.0",
        "hosts.of_node(params.zeros) == 'h1'",
        "params.blanks.join() == ''",
    ] {
        let expr = Expr::compile(&format!("nodes.all(n, {body})"), &schema()).unwrap();
        assert!(matches!(expr.eval(&bindings), Err(EvalError::CostLimitExceeded)), "{body}");
    }
}

#[test]
fn unread_arguments_cost_nothing() {
    let mut bindings = large_cluster_bindings();
    bindings.0.insert("params".into(), Value::map([("long", Value::str("x".repeat(60_000)))]));
    for body in ["!n.contains(params.long)", "size([string(params.long)]) == 1"] {
        let expr = Expr::compile(&format!("nodes.all(n, {body})"), &schema()).unwrap();
        assert_eq!(expr.eval_bool(&bindings), Ok(true), "{body}");
    }
}

/// The condition and the result each need three quarters of the cost limit.
#[test]
fn result_has_its_own_budget() {
    let mut bindings = bindings();
    let long = Value::str("x".repeat(12_000_000));
    bindings.0.insert("params".into(), Value::map([("long", long)]));
    let expr = Expr::compile("params.long.startsWith('x') ? params.long : ''", &schema()).unwrap();
    assert_eq!(expr.eval(&bindings).err(), None);
}

#[test]
fn template_problems_are_limited() {
    let problems = Template::compile(&"${missing}".repeat(1000), &schema()).unwrap_err();
    assert_eq!(problems.len(), 100);
}
