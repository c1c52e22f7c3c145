//! Parses and formats the quantities in Kubernetes objects, such as `10Gi` and `500m`.

/// The length limit of a quantity. The largest size has 19 digits.
const LENGTH_MAX: usize = 32;
const BINARY_SUFFIXES: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
const DECIMAL_SUFFIXES: [&str; 7] = ["", "k", "M", "G", "T", "P", "E"];
const FRACTION_SUFFIXES: [&str; 3] = ["m", "u", "n"];

/// A number counts as whole if it is this close to one, so that the error of `5Gi * 1.2` does not round it up.
const WHOLE_TOLERANCE: f64 = 1e-9;
/// The largest count of a unit that is written exactly, like the 1500 in `1500Mi`.
const EXACT_COUNT_MAX: f64 = 99_999.0;
/// The smallest count that is rounded up, so that rounding adds less than a quarter.
const ROUNDED_COUNT_MIN: f64 = 4.0;

/// The bytes in a quantity, rounded up as Kubernetes does. Returns `None` if it is invalid, negative or too large.
pub(crate) fn parse_bytes(text: &str) -> Option<i64> {
    let (numerator, denominator) = parse_ratio(text)?;
    i64::try_from(numerator.div_ceil(denominator)).ok()
}

/// A quantity in its base unit. Returns `None` if it is invalid or negative.
#[expect(clippy::cast_precision_loss, reason = "sizes are exact up to 8 PiB")]
pub(crate) fn parse(text: &str) -> Option<f64> {
    parse_ratio(text).map(|(numerator, denominator)| numerator as f64 / denominator as f64)
}

/// Writes a number as a quantity with a whole count: exactly if a unit allows a short one, and otherwise rounded up.
pub(crate) fn format(number: f64) -> Option<String> {
    if !(0.0..=2_f64.powi(63)).contains(&number) {
        return None;
    }
    let is_whole = |count: f64| (count - count.round()).abs() <= WHOLE_TOLERANCE * count;
    if number < 1024.0 && is_whole(number) {
        return Some(number.round().to_string());
    } else if number < 1024.0 {
        let count = number * 1000.0;
        return Some(format!("{}m", if is_whole(count) { count.round() } else { count.ceil() }));
    }
    let counts = |base: f64, names: &'static [&'static str]| {
        names.iter().zip(1..).map(move |(name, power)| (number / base.powi(power), *name))
    };
    let binary = || counts(1024.0, &BINARY_SUFFIXES);
    let exact = binary().chain(counts(1000.0, &DECIMAL_SUFFIXES[1..]));
    let exact =
        exact.filter(|(count, _)| (0.5..=EXACT_COUNT_MAX).contains(count) && is_whole(*count));
    if let Some((count, name)) = exact.min_by(|(a, _), (b, _)| a.total_cmp(b)) {
        return Some(format!("{}{name}", count.round()));
    }
    let rounded = binary().filter(|(count, _)| *count >= ROUNDED_COUNT_MIN).last();
    let (count, name) = rounded.unwrap_or((number, ""));
    Some(format!("{}{name}", count.ceil()))
}

/// A quantity's value, as a numerator and a denominator.
fn parse_ratio(text: &str) -> Option<(u128, u128)> {
    if text.len() > LENGTH_MAX {
        return None;
    }
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, suffix) = text.split_at(end);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let (factor, divisor) = suffix_ratio(suffix)?;
    let divisor = divisor.checked_mul(10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?)?;
    Some((digits.checked_mul(factor)?, divisor))
}

/// The multiplier that a suffix stands for, as a numerator and a denominator.
fn suffix_ratio(suffix: &str) -> Option<(u128, u128)> {
    if let Some((_, power)) = FRACTION_SUFFIXES.into_iter().zip(1..).find(|(it, _)| *it == suffix) {
        return Some((1, 1000_u128.pow(power)));
    }
    let binary = BINARY_SUFFIXES.into_iter().zip(1..).map(|(name, n)| (name, 1024_u128.pow(n)));
    let decimal = DECIMAL_SUFFIXES.into_iter().zip(0..).map(|(name, n)| (name, 1000_u128.pow(n)));
    let factor = match binary.chain(decimal).find(|(name, _)| *name == suffix) {
        Some((_, factor)) => factor,
        None => 10_u128.checked_pow(suffix.strip_prefix(['e', 'E'])?.parse().ok()?)?,
    };
    Some((factor, 1))
}
