//! `spec.storage.autoGrow` of a StorageCluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{quantity, schema};

/// Type of the condition that reports whether the volumes can grow.
pub const CONDITION: &str = "VolumesCanGrow";

const MIB: u64 = 1 << 20;
const MAX_BYTES: u64 = 1 << 50;

/// Automatic growth of the volumes.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AutoGrow {
    /// Use of a member's disk, in percent, at which all volumes grow. Default: 70. Range: 10 to 95.
    #[serde(default = "threshold_percent")]
    #[schemars(range(min = 10, max = 95))]
    pub threshold_percent: i32,
    /// Size that each growth adds, as a percentage of the current size or with one of the units Mi, Gi and Ti. Default: 50%.
    /// Example: 20Gi.
    #[serde(default = "step")]
    #[schemars(length(max = 16), pattern(r"^([1-9][0-9]{0,2}%|[1-9][0-9]{0,5}[MGT]i)$"))]
    pub step: String,
    /// Size beyond which the volumes do not grow. It must be at least storage.size, and at most 1Pi. Example: 200Gi.
    #[schemars(schema_with = "schema::quantity")]
    pub max_size: String,
}

/// The parsed fields of [`AutoGrow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    pub threshold_percent: u64,
    pub max_bytes: u64,
    step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Percent(u64),
    Bytes(u64),
}

impl AutoGrow {
    /// Parses the fields.
    ///
    /// # Errors
    ///
    /// Names the first invalid field, and its valid values.
    pub fn rules(&self) -> Result<Rules, &'static str> {
        let threshold = u64::try_from(self.threshold_percent).ok().filter(|percent| (10..=95).contains(percent));
        let step = match self.step.strip_suffix('%') {
            Some(percent) => percent.parse().ok().filter(|percent| (1..1000).contains(percent)).map(Step::Percent),
            None => quantity::size(&self.step).filter(|bytes| *bytes >= MIB).map(Step::Bytes),
        };
        let max_bytes = quantity::size(&self.max_size).filter(|bytes| *bytes <= MAX_BYTES);
        Ok(Rules {
            threshold_percent: threshold.ok_or("thresholdPercent must be from 10 to 95")?,
            step: step.ok_or("step must be from 1% to 999%, or a size of at least 1Mi")?,
            max_bytes: max_bytes.ok_or("maxSize must be a size of at most 1Pi, such as 200Gi")?,
        })
    }
}

impl Rules {
    /// Returns the size after one growth. A percentage is rounded up to whole MiB.
    pub fn after(&self, bytes: u64) -> u64 {
        let added = match self.step {
            Step::Percent(percent) => bytes.saturating_mul(percent).div_ceil(100 * MIB) * MIB,
            Step::Bytes(step) => step,
        };
        bytes.saturating_add(added).min(self.max_bytes)
    }
}

fn threshold_percent() -> i32 {
    70
}

fn step() -> String {
    "50%".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(threshold_percent: i32, step: &str, max_size: &str) -> Result<Rules, &'static str> {
        AutoGrow { threshold_percent, step: step.to_owned(), max_size: max_size.to_owned() }.rules()
    }

    #[test]
    fn a_step_ends_at_the_maximum() {
        for (step, from, to) in
            [("50%", "10Gi", "15Gi"), ("1%", "64Mi", "65Mi"), ("2Gi", "1Gi", "3Gi"), ("999%", "11Gi", "20Gi")]
        {
            assert_eq!(quantity::text(rules(70, step, "20Gi").unwrap().after(quantity::bytes(from).unwrap())), to);
        }
    }

    #[test]
    fn invalid_fields_are_named() {
        for (result, field) in [
            (rules(0, "1Gi", "1Ti"), "thresholdPercent"),
            (rules(70, "0%", "1Ti"), "step"),
            (rules(70, "50", "1Ti"), "step"),
            (rules(70, "1Gi", "500m"), "maxSize"),
            (rules(70, "1Gi", "2Pi"), "maxSize"),
        ] {
            assert!(result.unwrap_err().starts_with(field));
        }
    }
}
