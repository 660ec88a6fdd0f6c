//! `rpcnet new .` in a folder that has files.

use std::{fs, path::PathBuf, process::Command};

use tempfile::TempDir;

use super::{Output, URL, assert_refused, dependencies, new, packages, read, write};

/// Returns a repository as a hosting service creates it.
fn fresh_clone(name: &str) -> (TempDir, PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let clone = parent.path().join(name);
    for (file, text) in [("README.md", "# Mine\n"), (".gitignore", "*.log\n"), ("LICENSE", "MIT\n")] {
        write(&clone, file, text);
    }

    Output::of(Command::new("git").args(["init", "--quiet"]).current_dir(&clone)).expect(0, &[]);
    (parent, clone)
}

#[test]
fn a_fresh_clone_keeps_its_files_and_ignores_the_build_and_the_secrets() {
    for (flags, advice) in [(&[][..], "README.rpcnet.md"), (&["--postgres"], "cat README.rpcnet.md")] {
        let (_parent, clone) = fresh_clone("shop");
        new(&clone, &[&[".", "--git", URL], flags].concat()).expect(0, &[advice]);
        dependencies(&clone);

        assert_eq!(read(&clone, "README.md"), "# Mine\n");
        assert_eq!(read(&clone, "LICENSE"), "MIT\n");
        assert!(read(&clone, "README.rpcnet.md").contains("## Add a step"));
        assert!(read(&clone, "compose.yaml").contains("see README.rpcnet.md"));

        let ignored = ["a.log", "target/debug/shop", "secrets/ca.key", ".env"];
        Output::of(Command::new("git").arg("check-ignore").args(ignored).current_dir(&clone))
            .expect(0, &ignored);
    }
}

#[test]
fn an_ignore_file_gets_only_its_missing_lines() {
    let cases: [(&[u8], &[u8]); _] = [
        (b"", b"/target\n/secrets\n/.env\n"),
        (b"*.log", b"*.log\n/target\n/secrets\n/.env\n"),
        (b"# caf\xe9\r\n/target\r\n", b"# caf\xe9\r\n/target\r\n/secrets\r\n/.env\r\n"),
        (b"/.env\n/secrets\n/target", b"/.env\n/secrets\n/target"),
    ];

    for (before, after) in cases {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), "shop/.gitignore", before);

        new(folder.path(), &["shop", "--git", URL]).expect(0, &[]);
        assert_eq!(fs::read(folder.path().join("shop/.gitignore")).unwrap(), after);
    }
}

#[test]
fn a_dockerignore_gets_only_its_missing_lines() {
    let cases: [(&[u8], &[u8]); _] = [
        (b"", b"/secrets\n/.env\n/target\n"),
        (b"*.log", b"*.log\n/secrets\n/.env\n/target\n"),
        (b"# caf\xe9\r\n/target\r\n", b"# caf\xe9\r\n/target\r\n/secrets\r\n/.env\r\n"),
        (b"/.env\n/secrets\n/target", b"/.env\n/secrets\n/target"),
    ];

    for (before, after) in cases {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), "shop/.dockerignore", before);

        new(folder.path(), &["shop", "--git", URL]).expect(0, &[]);
        assert_eq!(fs::read(folder.path().join("shop/.dockerignore")).unwrap(), after);
    }
}

#[test]
fn each_ignore_file_of_an_image_gets_the_secrets() {
    let (_parent, clone) = fresh_clone("shop");
    let files = [".containerignore", ".dockerignore", "Containerfile.dockerignore"];
    for file in files {
        write(&clone, file, "*.pem\n/target");
    }

    new(&clone, &[".", "--git", URL]).expect(0, &[]);
    for file in files {
        assert_eq!(read(&clone, file), "*.pem\n/target\n/secrets\n/.env\n");
    }
}

#[test]
fn the_packages_of_a_clone_stay_outside_of_the_new_workspace() {
    let (_parent, clone) = fresh_clone("shop");
    let folders = ["scripts", "tools/import"].map(|folder| clone.join(folder));
    for folder in &folders {
        write(folder, "Cargo.toml", "[package]\nname = 'tool'\nedition = '2021'\n");
        write(folder, "src/lib.rs", "");
    }

    new(&clone, &[".", "--git", URL]).expect(0, &[]);
    assert_eq!(packages(&clone).len(), 2);
    for folder in &folders {
        assert_eq!(packages(folder).len(), 1);
    }
}

#[test]
fn a_clone_whose_name_is_invalid_for_a_package_needs_another_one() {
    let (_parent, clone) = fresh_clone("My.Shop");
    assert_refused(&clone, &["."], &["--name"]);

    new(&clone, &[".", "--name", "shop", "--git", URL]).expect(0, &["the project shop"]);
    assert!(packages(&clone).iter().any(|package| package["name"] == "shop"));
}

#[test]
fn the_error_names_each_real_conflict() {
    let (_parent, clone) = fresh_clone("shop");
    for file in
        ["Cargo.toml", "src/main.rs", "README.rpcnet.md", "migrations/0001_users.sql", "docker-compose.yml"]
    {
        write(&clone, file, "mine");
    }

    let texts = [
        "nothing was written",
        "Cargo.toml",
        "main.rs",
        "README.rpcnet.md",
        "migrations",
        "docker-compose.yml",
    ];
    assert_refused(&clone, &[".", "--postgres"], &texts);
}

#[test]
fn a_failed_write_leaves_nothing() {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), "shop/src/main.rs", "mine");

    // The path leads to `shop` only after the command has created `missing`, so the first check finds no conflict.
    assert_refused(folder.path(), &["missing/../shop"], &["nothing was written", "main.rs"]);
}
