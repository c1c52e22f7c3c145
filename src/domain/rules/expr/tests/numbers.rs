//! Tests the `math` functions and Kubernetes quantities.

use super::{Expr, check_cases, schema};

#[test]
fn math_follows_cel() {
    check_cases(&[
        ("math.least(3, 1, 2)", "1"),
        ("math.least([3, 1, 2])", "1"),
        ("math.greatest(1, 2.5)", "2.5"),
        ("math.ceil(1.2)", "2.0"),
        ("math.floor(-1.2)", "-2.0"),
        ("math.round(2.5)", "3.0"),
        ("math.round(-2.5)", "-3.0"),
        ("math.least(int(math.ceil(double(10) * 1.2)), 50)", "12"),
    ]);
}

#[test]
fn quantities_compare_across_units() {
    check_cases(&[
        ("quantity('1Gi') > quantity('1G')", "true"),
        ("quantity('250000000n') == 0.25 && quantity('250000u') == 0.25", "true"),
        ("quantity('500m').add(quantity('1.5')).asInteger()", "2"),
        ("quantity('1Ki').sub(24).isLessThan(quantity('1k'))", "false"),
        ("isQuantity('8Gi') && !isQuantity('8 GB')", "true"),
    ]);
}

#[test]
fn formatted_quantity_is_rounded_up() {
    check_cases(&[
        ("format_quantity(quantity('8Gi') * 1.2)", r#""10Gi""#),
        ("format_quantity(quantity('10Gi') * 1.2)", r#""12Gi""#),
        ("format_quantity(math.least(quantity('90Gi') * 1.2, quantity('100Gi')))", r#""100Gi""#),
    ]);
}

#[test]
fn common_names_get_a_hint() {
    for (source, hint) in
        [("min(1, 2)", "math.least"), ("math.max(1, 2)", "greatest"), ("ceil(1.5)", "math.ceil")]
    {
        let problems = Expr::compile(source, &schema()).unwrap_err();
        assert!(
            problems[0].help.as_deref().is_some_and(|help| help.contains(hint)),
            "{source}: {problems:?}"
        );
    }
}
