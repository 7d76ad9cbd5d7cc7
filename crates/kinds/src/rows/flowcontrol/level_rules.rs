//! How many requests a priority level lets in, and how the others wait.

use api::flowcontrol::v1::{LimitResponse, LimitedPriorityLevelConfiguration, PriorityLevelConfigurationSpec, QueuingConfiguration};
use api::{FieldErrors, Path};

const MAX_QUEUES: i32 = 10_000_000;
/// What one hash of a flow can choose a hand of queues by.
const MAX_HASH_BITS: f64 = 60.0;

pub fn spec(errors: &mut FieldErrors, path: &Path, spec: &PriorityLevelConfigurationSpec, is_exempt: bool) {
    if is_exempt != (spec.type_ == "Exempt") {
        errors.invalid(&path.child("type"), &spec.type_, "must be 'Exempt' if and only if `name` is 'exempt'");
    }
    match spec.type_.as_str() {
        "Exempt" => {
            if spec.limited.is_some() {
                errors.forbidden(&path.child("limited"), "must be nil if the type is not Limited");
            }
            if let Some(exempt) = &spec.exempt {
                shares(errors, &path.child("exempt"), exempt.nominal_concurrency_shares);
                lendable(errors, &path.child("exempt"), exempt.lendable_percent);
            }
        }
        "Limited" => {
            if spec.exempt.is_some() {
                errors.forbidden(&path.child("exempt"), "must be nil if the type is Limited");
            }
            match &spec.limited {
                Some(level) => limited(errors, &path.child("limited"), level),
                None => errors.required(&path.child("limited"), "must not be empty when type is Limited"),
            }
        }
        other => errors.not_supported(&path.child("type"), other, &["Exempt", "Limited"]),
    }
}

fn limited(errors: &mut FieldErrors, path: &Path, level: &LimitedPriorityLevelConfiguration) {
    shares(errors, path, level.nominal_concurrency_shares);

    response(errors, &path.child("limitResponse"), &level.limit_response);
    lendable(errors, path, level.lendable_percent);
    if let Some(percent) = level.borrowing_limit_percent.filter(|percent| *percent < 0) {
        errors.invalid(&path.child("borrowingLimitPercent"), percent, "if specified, must be a non-negative integer");
    }
}

fn shares(errors: &mut FieldErrors, path: &Path, shares: Option<i32>) {
    if let Some(shares) = shares.filter(|shares| *shares < 0) {
        errors.invalid(&path.child("nominalConcurrencyShares"), shares, "must be a non-negative integer");
    }
}

fn lendable(errors: &mut FieldErrors, path: &Path, percent: Option<i32>) {
    if let Some(percent) = percent.filter(|percent| !(0..=100).contains(percent)) {
        errors.invalid(&path.child("lendablePercent"), percent, "must be between 0 and 100, inclusive");
    }
}

fn response(errors: &mut FieldErrors, path: &Path, response: &LimitResponse) {
    let at = path.child("queuing");
    // The texts say `Limited` where `Queue` is meant, as upstream's.
    match (response.type_.as_str(), &response.queuing) {
        ("Reject", Some(_)) => errors.forbidden(&at, "must be nil if limited.limitResponse.type is not Limited"),
        ("Queue", None) => errors.required(&at, "must not be empty if limited.limitResponse.type is Limited"),
        ("Queue", Some(numbers)) => queuing(errors, &at, numbers),
        ("Reject", None) => {}
        (other, _) => errors.not_supported(&path.child("type"), other, &["Queue", "Reject"]),
    }
}

fn queuing(errors: &mut FieldErrors, path: &Path, queuing: &QueuingConfiguration) {
    let number = |value: Option<i32>| value.unwrap_or(0);
    let (limit, queues, hand) = (number(queuing.queue_length_limit), number(queuing.queues), number(queuing.hand_size));
    if limit <= 0 {
        errors.invalid(&path.child("queueLengthLimit"), limit, "must be positive");
    }
    if queues <= 0 {
        errors.invalid(&path.child("queues"), queues, "must be positive");
    } else if queues > MAX_QUEUES {
        errors.invalid(&path.child("queues"), queues, &format!("must not be greater than {MAX_QUEUES}"));
    }
    let path = path.child("handSize");
    if hand <= 0 {
        errors.invalid(&path, hand, "must be positive");
    } else if hand > queues {
        errors.invalid(&path, hand, &format!("should not be greater than queues ({queues})"));
    } else if bits_of_hand(queues, hand) > MAX_HASH_BITS {
        let detail = format!("required entropy bits of deckSize {queues} and handSize {hand} should not be greater than {MAX_HASH_BITS}");
        errors.invalid(&path, hand, &detail);
    }
}

/// Bits that choosing so many queues takes; a little more than it needs, as upstream counts.
fn bits_of_hand(queues: i32, hand: i32) -> f64 {
    (f64::from(queues).log2() * f64::from(hand)).ceil()
}
