//! Parses the sizes in Kubernetes objects, such as `10Gi`.

/// The length limit of a quantity. The largest size has 19 digits.
const LENGTH_MAX: usize = 32;
const BINARY_SUFFIXES: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
const DECIMAL_SUFFIXES: [&str; 7] = ["", "k", "M", "G", "T", "P", "E"];

/// The bytes in a quantity, rounded up as Kubernetes does. Returns `None` if it is invalid, negative or too large.
pub(super) fn parse_bytes(text: &str) -> Option<i64> {
    if text.len() > LENGTH_MAX {
        return None;
    }
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, suffix) = text.split_at(end);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let (factor, divisor) = suffix_ratio(suffix)?;
    let divisor = divisor.checked_mul(10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?)?;
    i64::try_from(digits.checked_mul(factor)?.div_ceil(divisor)).ok()
}

/// The multiplier that a suffix stands for, as a numerator and a denominator.
fn suffix_ratio(suffix: &str) -> Option<(u128, u128)> {
    if suffix == "m" {
        return Some((1, 1000));
    }
    let binary = BINARY_SUFFIXES.into_iter().zip(1..).map(|(name, n)| (name, 1024_u128.pow(n)));
    let decimal = DECIMAL_SUFFIXES.into_iter().zip(0..).map(|(name, n)| (name, 1000_u128.pow(n)));
    let factor = match binary.chain(decimal).find(|(name, _)| *name == suffix) {
        Some((_, factor)) => factor,
        None => 10_u128.checked_pow(suffix.strip_prefix(['e', 'E'])?.parse().ok()?)?,
    };
    Some((factor, 1))
}
