//! The size of a crate's code: source lines, lines after macro expansion, LLVM IR lines and program size.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
};

use crate::{
    args::Settings,
    cargo::{crate_command, run, shell_command},
    compiler,
    failure::Failure,
    framework::Framework,
    samples::Samples,
};

/// The sizes of one crate's code.
#[derive(Debug)]
pub(crate) struct CodeSize {
    pub(crate) framework: Framework,
    /// Lines of hand-written code.
    pub(crate) source_lines: usize,
    /// Lines after macro expansion, with the output of build scripts, or the reason why the expansion failed.
    pub(crate) expanded_lines: Result<usize, Failure>,
    /// Lines of unoptimized LLVM IR.
    pub(crate) ir_lines: usize,
    /// Bytes of the program that `cargo build` writes.
    pub(crate) debug_program_bytes: u64,
    /// Bytes of the optimized, stripped program. `None` without `--release`.
    pub(crate) program_bytes: Option<u64>,
}

impl CodeSize {
    pub(crate) fn measure(
        samples: &Samples,
        framework: Framework,
        settings: Settings,
    ) -> Result<Self, Failure> {
        eprintln!("code of {framework}");
        let program_bytes = |profile| measure_program_bytes(samples, framework, profile);

        // The other measurements replace the program.
        let debug_program_bytes = program_bytes("debug")?;
        Ok(Self {
            framework,
            source_lines: measure_source_lines(samples, framework)?,
            expanded_lines: measure_expanded_lines(samples, framework),
            ir_lines: measure_ir_lines(samples, framework)?,
            debug_program_bytes,
            program_bytes: settings.release.then(|| program_bytes("release")).transpose()?,
        })
    }

    /// Returns the number of lines that macros and build scripts generated.
    pub(crate) fn generated_lines(&self) -> Option<usize> {
        Some(self.expanded_lines.as_ref().ok()?.saturating_sub(self.source_lines))
    }
}

fn measure_source_lines(samples: &Samples, framework: Framework) -> Result<usize, Failure> {
    let mut sum = 0;
    for path in samples.source_files(framework) {
        let text = fs::read_to_string(&path).map_err(|error| Failure::from_io(&path, &error))?;
        sum += count_code_lines(&format_source(samples, text)?);
    }
    Ok(sum)
}

fn measure_expanded_lines(samples: &Samples, framework: Framework) -> Result<usize, Failure> {
    // Cargo does not run the compiler again for an unchanged crate, so there would be no output.
    samples.touch_sources(framework)?;
    let mut command = crate_command(samples, framework, "rustc");
    command.args(["--", "-Zunpretty=expanded"]);
    compiler::install_wrapper(&mut command).map_err(|error| Failure::new(error.to_string()))?;
    let output = run(&mut command, &format!("expand the macros of the sample crate of {framework}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok(count_code_lines(&format_source(samples, text)?))
}

/// Counts lines of code, without comments and empty lines.
fn count_code_lines(source: &str) -> usize {
    let code = |line: &&str| !line.is_empty() && !line.starts_with("//");
    source.lines().map(str::trim).filter(code).count()
}

/// Formats the source with rustfmt.
fn format_source(samples: &Samples, source: String) -> Result<String, Failure> {
    let mut command = Command::new("rustfmt");
    command.args(["--edition", "2024"]).current_dir(samples.folder());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let command_line = shell_command(&command);
    let failure =
        |error| Failure::new(format!("could not run rustfmt: {error}")).with_command(command_line.clone());
    let mut child = command.spawn().map_err(failure)?;
    let stdin = child.stdin.take();
    // Writes in a separate thread, because rustfmt may write output before it has read all input.
    let writer = thread::spawn(move || stdin.map(|mut stdin| stdin.write_all(source.as_bytes())));
    let output = child.wait_with_output().map_err(failure)?;
    // A write error needs no handling: rustfmt reports incomplete input itself.
    let _ = writer.join();
    if !output.status.success() {
        let failure = Failure::new("rustfmt cannot parse the source").with_command(command_line);
        return Err(failure.with_output(&output.stderr));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn measure_ir_lines(samples: &Samples, framework: Framework) -> Result<usize, Failure> {
    let (package, folder) = (framework.package(), samples.target_dir(framework).join("debug/deps"));
    for old in ir_files(&folder, &package)? {
        fs::remove_file(&old).map_err(|error| Failure::from_io(&old, &error))?;
    }
    samples.touch_sources(framework)?;
    // With several codegen units, shared code would be counted several times. Debug information is not code.
    let emit = ["--emit=llvm-ir", "-Ccodegen-units=1", "-Cdebuginfo=0"];
    let mut command = crate_command(samples, framework, "rustc");
    command.arg("--").args(emit).env("CARGO_INCREMENTAL", "0");
    run(&mut command, &format!("emit the LLVM IR of the sample crate of {framework}"))?;
    let mut sum = 0;
    for path in ir_files(&folder, &package)? {
        let text = fs::read(&path).map_err(|error| Failure::from_io(&path, &error))?;
        sum += text.iter().filter(|byte| **byte == b'\n').count();
    }
    if sum == 0 {
        return Err(Failure::new(format!("{}: the compiler wrote no LLVM IR", folder.display()))
            .with_command(shell_command(&command)));
    }
    Ok(sum)
}

/// Returns the LLVM IR files of a package.
fn ir_files(folder: &Path, package: &str) -> Result<Vec<PathBuf>, Failure> {
    let prefix = package.replace('-', "_") + "-";
    let entries = fs::read_dir(folder).map_err(|error| Failure::from_io(folder, &error))?;
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let of_package =
        |path: &PathBuf| path.file_name().is_some_and(|n| n.to_string_lossy().starts_with(&prefix));
    Ok(paths.filter(|path| path.extension().is_some_and(|e| e == "ll")).filter(of_package).collect())
}

fn measure_program_bytes(samples: &Samples, framework: Framework, profile: &str) -> Result<u64, Failure> {
    let path = samples.program_path(framework, profile);
    let metadata = fs::metadata(&path).map_err(|error| Failure::from_io(&path, &error))?;
    Ok(metadata.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_comments_and_empty_lines() {
        assert_eq!(count_code_lines("//! Words.\n\nfn main() {\n    // More.\n    run();\n}\n"), 3);
    }
}
