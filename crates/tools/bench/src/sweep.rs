//! Pure. Expands a parameter sweep, such as `clients=1,2,5,10`, into one plan per value.

use crate::plan::{Plan, parse_bytes};

const MAX_POINTS: usize = 64;

/// One value of the swept parameter.
#[derive(Clone, Debug)]
pub struct Point {
    /// The value as it appears in the CSV.
    pub value: String,
    /// The plan with that value applied.
    pub plan: Plan,
}

/// Parses a sweep. Returns the name of the parameter and its points (at least one), in order.
///
/// # Errors
/// Returns a message for the user if the sweep is malformed or conflicts with the plan.
pub fn points<'a>(plan: &Plan, sweep: &'a str) -> Result<(&'a str, Vec<Point>), String> {
    let (variable, values) = sweep.split_once('=').unwrap_or((sweep, ""));
    let separator = if values.contains(';') { ';' } else { ',' };
    let values = values.split(separator).map(str::trim);
    let count = values.clone().count();
    if count > MAX_POINTS {
        return Err(format!(
            "{count} points exceed the limit of {MAX_POINTS}: split them into several sweeps"
        ));
    }
    let points = values.map(|text| {
        let mut plan = plan.clone();
        let value = set(&mut plan, variable, text)?;
        Ok(Point { value, plan })
    });
    Ok((variable, points.collect::<Result<_, String>>()?))
}

/// Sets one parameter of the plan, and returns its value as it appears in the CSV.
fn set(plan: &mut Plan, variable: &str, text: &str) -> Result<String, String> {
    let wrong = || {
        format!(
            "`{text}` is not a valid value for {variable}: use a positive integer or a size \
             such as 4k"
        )
    };
    let number = || text.parse::<u64>().ok().filter(|number| *number > 0).ok_or_else(wrong);
    let small = || u32::try_from(number()?).map_err(|_| wrong());
    Ok(match variable {
        "clients" => put(&mut plan.clients, small()?),
        "requests" if plan.seconds.is_some() => {
            return Err("a sweep over requests cannot be combined with --seconds".to_owned());
        }
        "requests" => put(&mut plan.requests, number()?),
        "mix" => put(
            &mut plan.mix,
            text.parse().map_err(|error| {
                format!("{error}; separate weighted mixes with `;`: mix=read-only;get=70,set=30")
            })?,
        ),
        "pipeline" => put(&mut plan.pipeline, small()?),
        "value-size" => put(&mut plan.value_size, parse_bytes(text).map_err(|_| wrong())?),
        "rate" => put(plan.rate.insert(0), number()?),
        "servers" => put(plan.servers.insert(0), u16::try_from(number()?).map_err(|_| wrong())?),
        _ => {
            return Err(format!(
                "cannot sweep over `{variable}`: use VARIABLE=VALUE,VALUE,… with clients, \
                 requests, mix, pipeline, value-size, rate or servers as the variable"
            ));
        }
    })
}

fn put<T: ToString>(place: &mut T, value: T) -> String {
    *place = value;
    place.to_string()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{MAX_POINTS, points};
    use crate::plan::tests::plan;

    #[test]
    fn sweeps_are_lists_of_values() {
        for (sweep, expected) in [
            ("clients=1,2, 5", &["1", "2", "5"][..]),
            ("value-size=16,4k,1m", &["16", "4096", "1048576"]),
            ("mix=read-only,mixed", &["read-only", "mixed"]),
            ("mix=mixed;get=70,set=30", &["mixed", "get=70,set=30"]),
            ("rate=5", &["5"]),
            ("pipeline=7", &["7"]),
        ] {
            let (variable, points) = points(&plan(""), sweep).expect(sweep);
            assert!(sweep.starts_with(variable));
            assert_eq!(points.iter().map(|one| &one.value).collect::<Vec<_>>(), expected);
        }
        let (_, requests) = points(&plan(""), "requests=7,8").expect("a sweep");
        assert_eq!(requests.iter().map(|one| one.plan.requests).collect::<Vec<_>>(), [7, 8]);
        let (_, servers) = points(&plan(""), "servers=30").expect("a sweep");
        assert_eq!(servers.iter().map(|one| one.plan.servers).collect::<Vec<_>>(), [Some(30)]);
    }

    #[test]
    fn invalid_sweeps_are_explained() {
        let rejection = |sweep: &str| points(&plan("--seconds 1"), sweep).expect_err(sweep);
        for bad in ["", "colour=1"] {
            assert!(rejection(bad).contains("use VARIABLE="), "{bad}");
        }
        for bad in [
            "clients",
            "clients=",
            "clients=0",
            "clients=1,,2",
            "clients=4294967296",
            "servers=65536",
        ] {
            assert!(rejection(bad).contains("is not a valid value for"), "{bad}");
        }
        assert!(rejection("mix=get=70,odd=1").contains("odd"));
        assert!(rejection("requests=1").contains("--seconds"));
        let many = |count| format!("clients=1{}", ",1".repeat(count - 1));
        assert!(points(&plan(""), &many(MAX_POINTS)).is_ok());
        assert!(rejection(&many(MAX_POINTS + 1)).contains("65 points exceed the limit of 64"));
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(text in "([a-z]{0,9}=)?.{0,40}") {
            let _ = points(&plan(""), &text);
        }
    }
}
