//! The report: tables and a summary line.

use std::{fmt, process::Command, thread};

use crate::{
    args::Settings,
    code_size::CodeSize,
    failure::Failure,
    framework::Framework,
    samples::Samples,
    timing::{BuildStage, CompileTimes},
};

/// The results of all measurements.
pub(crate) struct Report {
    settings: Settings,
    rustc: String,
    versions: String,
    times: Vec<CompileTimes>,
    code: Vec<CodeSize>,
}

impl Report {
    pub(crate) fn new(
        samples: &Samples,
        settings: Settings,
        times: Vec<CompileTimes>,
        code: Vec<CodeSize>,
    ) -> Result<Self, Failure> {
        let mut versions = Vec::new();
        for dependency in Framework::ALL.iter().flat_map(|framework| framework.reported_dependencies()) {
            versions.push(format!("{dependency} {}", samples.locked_version(dependency)?));
        }
        Ok(Self { settings, rustc: rustc_version(), versions: versions.join(", "), times, code })
    }

    fn median_seconds(&self, framework: Framework, stage: BuildStage) -> Option<f64> {
        let times = self.times.iter().find(|times| times.framework == framework && times.stage == stage);
        times.map(CompileTimes::median)
    }

    fn code_size(&self, framework: Framework, size: impl Fn(&CodeSize) -> Option<usize>) -> Option<f64> {
        let size = self.code.iter().find(|code| code.framework == framework).and_then(size)?;
        // The values are small enough for an exact `f64`.
        u32::try_from(size).ok().map(f64::from)
    }

    fn write_header(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Settings { methods, runs, release, quick, .. } = self.settings;
        let cores = thread::available_parallelism().map_or(0, usize::from);
        let release = if release { "; release profile, stripped" } else { "" };
        writeln!(f, "{}, {cores} cores, {methods} methods, medians of {runs} runs", self.rustc)?;
        writeln!(f, "{}", self.versions)?;

        let profile = if quick { "the profile for quick builds" } else { "Cargo's default dev profile" };
        writeln!(f, "{profile}{release}; processor time, with linking; × is against the baseline")
    }

    fn write_times(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\n{:<23}{:<10}{:>8}{:>8}   {:<16}", "compile time", "", "s", "×", "shortest, longest")?;
        for times in &self.times {
            let (shortest, longest) = times.range();
            let name = times.stage.label();
            let base =
                format_ratio(Some(times.median()), self.median_seconds(Framework::Baseline, times.stage));
            let median = times.median();
            let (name, framework) =
                (if times.framework == Framework::Baseline { name } else { "" }, times.framework);
            writeln!(f, "{name:<23}{framework:<10}{median:>8.2}{base:>8}   {shortest:.2}, {longest:.2}")?;
        }
        Ok(())
    }

    fn write_sizes(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns = [
            "written",
            "expanded",
            "generated",
            "over baseline",
            "IR lines",
            "×",
            "debug, MB",
            "release, KiB",
        ];
        write!(f, "\n{:<23}", "code, in lines")?;
        columns.iter().try_for_each(|column| write!(f, "{column:>14}"))?;
        writeln!(f)?;
        let base = self.code_size(Framework::Baseline, |code| Some(code.ir_lines));
        for code in &self.code {
            let cells = [
                code.source_lines.to_string(),
                or_unknown(code.expanded_lines.as_ref().ok()),
                or_unknown(code.generated_lines()),
                or_unknown(self.lines_over_baseline(code)),
                code.ir_lines.to_string(),
                format_ratio(self.code_size(code.framework, |code| Some(code.ir_lines)), base),
                code.debug_program_bytes.div_ceil(1_000_000).to_string(),
                code.program_bytes.map_or("-".to_owned(), |bytes| bytes.div_ceil(1024).to_string()),
            ];
            write!(f, "{:<23}", code.framework)?;
            cells.iter().try_for_each(|cell| write!(f, "{cell:>14}"))?;
            writeln!(f)?;
        }
        self.write_unknown(f)
    }

    /// Returns the number of generated lines beyond the baseline, which contains only serde's derives for the types.
    fn lines_over_baseline(&self, code: &CodeSize) -> Option<f64> {
        Some(
            self.code_size(code.framework, CodeSize::generated_lines)?
                - self.code_size(Framework::Baseline, CodeSize::generated_lines)?,
        )
    }

    /// Writes the reason for each failed macro expansion.
    fn write_unknown(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failures =
            self.code.iter().filter_map(|code| Some((code.framework, code.expanded_lines.as_ref().err()?)));
        failures.into_iter().try_for_each(|(framework, failure)| {
            writeln!(f, "macro expansion failed for {framework}: {}", failure.message())
        })
    }

    fn write_summary(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\nsummary: methods={}", self.settings.methods)?;
        self.write_ratios(f, "check", |framework| self.median_seconds(framework, BuildStage::Check))?;
        self.write_ratios(f, "build", |framework| self.median_seconds(framework, BuildStage::Build))?;
        self.write_ratios(f, "rebuild", |framework| self.median_seconds(framework, BuildStage::Rebuild))?;
        self.write_ratios(f, "lines", |framework| self.code_size(framework, CodeSize::generated_lines))?;
        self.write_ratios(f, "ir", |framework| self.code_size(framework, |code| Some(code.ir_lines)))
    }

    /// Writes the ratio of RpcNet's value to that of each other framework.
    fn write_ratios(
        &self,
        f: &mut fmt::Formatter<'_>,
        name: &str,
        value: impl Fn(Framework) -> Option<f64>,
    ) -> fmt::Result {
        [Framework::Tarpc, Framework::Tonic].into_iter().try_for_each(|peer| {
            write!(f, " {name}_vs_{peer}={}", format_ratio(value(Framework::RpcNet), value(peer)))
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_header(f)?;
        self.write_times(f)?;
        self.write_sizes(f)?;
        self.write_summary(f)
    }
}

/// Formats `value / other` with two decimals.
fn format_ratio(value: Option<f64>, other: Option<f64>) -> String {
    match (value, other) {
        (Some(value), Some(other)) if other > 0.0 => format!("{:.2}", value / other),
        _ => "unknown".to_owned(),
    }
}

fn or_unknown(value: Option<impl fmt::Display>) -> String {
    value.map_or_else(|| "unknown".to_owned(), |value| value.to_string())
}

/// Returns the compiler's name and version, or a placeholder if the command fails.
fn rustc_version() -> String {
    let output = Command::new("rustc").arg("--version").output();
    let version = output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    version
        .ok()
        .filter(|version| !version.is_empty())
        .unwrap_or_else(|| "rustc of unknown version".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_a_ratio_only_if_both_values_are_known() {
        assert_eq!(format_ratio(Some(1.0), Some(3.0)), "0.33");
        assert_eq!(format_ratio(None, Some(3.0)), "unknown");
        assert_eq!(format_ratio(Some(1.0), Some(0.0)), "unknown");
    }
}
