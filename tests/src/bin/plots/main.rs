//! Renders the plots of the book from the CSV files next to them: `cargo run -p rpcnet-tests --bin plots`.

use std::{fs, path::Path, process::ExitCode};

use rpcnet_tests::plot::{PLOT_DIRS, render};

fn main() -> ExitCode {
    match render_all() {
        Ok(count) => {
            println!("summary: drawn={count}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("plots: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Renders all plots and returns their number.
fn render_all() -> Result<usize, Box<dyn std::error::Error>> {
    let (book, mut count) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../book/src"), 0);
    let mut entries = Vec::new();
    for folder in PLOT_DIRS {
        entries.extend(fs::read_dir(book.join(folder))?);
    }
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "csv") {
            let svg = render(&fs::read_to_string(&path)?)
                .map_err(|error| format!("{}: {error}", path.display()))?;
            fs::write(path.with_extension("svg"), svg)?;
            count += 1;
        }
    }
    Ok(count)
}
