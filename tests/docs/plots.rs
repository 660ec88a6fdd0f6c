//! Compares the plots in the book with their data.

use std::fs;

use rpcnet_tests::{
    plot::{PLOT_DIRS, render},
    repository::repository_root,
};

#[test]
fn the_plots_in_the_book_match_their_data() {
    let book = repository_root().join("book/src");
    let entries = PLOT_DIRS.into_iter().flat_map(|folder| fs::read_dir(book.join(folder)).unwrap());
    let paths = entries.map(|entry| entry.unwrap().path());
    let data_files: Vec<_> =
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "csv")).collect();
    assert!(!data_files.is_empty());
    for path in data_files {
        let current = fs::read_to_string(path.with_extension("svg")).unwrap();
        let expected = render(&fs::read_to_string(&path).unwrap()).unwrap();
        assert!(
            current == expected,
            "{}: outdated plot, update it with `cargo run -p rpcnet-tests --bin plots`",
            path.display()
        );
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
