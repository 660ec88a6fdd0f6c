//! Compares the plots in the documents with their data. With the variable `BLESS`, draws them first.

use std::fs;

use rpcnet_tests::repository::repository_root;

use super::svg::{PLOT_DIRS, render};

#[test]
fn the_plots_match_their_data() {
    let root = repository_root();
    let entries = PLOT_DIRS.into_iter().flat_map(|folder| fs::read_dir(root.join(folder)).unwrap());
    let paths = entries.map(|entry| entry.unwrap().path());
    let data_files: Vec<_> =
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "csv")).collect();
    assert!(!data_files.is_empty());
    for path in data_files {
        let expected = render(&fs::read_to_string(&path).unwrap()).unwrap();
        if std::env::var_os("BLESS").is_some() {
            fs::write(path.with_extension("svg"), &expected).unwrap();
        }

        let current = fs::read_to_string(path.with_extension("svg")).unwrap();
        assert!(current == expected, "{}: outdated plot, update it with `just bless`", path.display());
    }
}

#[test]
fn invalid_plot_data_is_rejected() {
    for invalid in
        ["", "title\nunit\n", "title\nunit\na,1\n", "title\nunit\na,1,x\n", "title\nunit\na,1,2,3\n"]
    {
        assert!(render(invalid).is_err(), "{invalid:?}");
    }
}
