//! `rpcnet new`. `examples/template` runs the tests of its project, and the stage `template` builds it as a user does.

mod existing_folder;
mod template;
mod workspace;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

use crate::test_cluster::{Output, rpcnet};

const URL: &str = "https://git.example/rpcnet.git";

fn new(folder: &Path, arguments: &[&str]) -> Output {
    Output::of(rpcnet(&["new"]).args(arguments).current_dir(folder))
}

/// Returns the packages as cargo reads them in the folder of the project.
fn packages(project: &Path) -> Vec<Value> {
    let arguments = ["metadata", "--no-deps", "--offline", "--format-version=1"];
    let metadata =
        Output::of(Command::new(env!("CARGO")).args(arguments).current_dir(project)).expect(0, &[]).json();

    metadata["packages"].as_array().unwrap().clone()
}

/// Returns the dependencies on RpcNet.
fn dependencies(project: &Path) -> Vec<Value> {
    let packages = packages(project);
    let all = packages.iter().flat_map(|package| package["dependencies"].as_array().unwrap());
    let own =
        Vec::from_iter(all.filter(|other| other["name"].as_str().unwrap().starts_with("rpcnet")).cloned());

    assert_eq!(own.len(), 4);
    own
}

/// Returns the paths and the texts of all files below a folder.
fn files(folder: &Path) -> Vec<(PathBuf, String)> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => vec![(path.clone(), fs::read_to_string(path).unwrap())],
    };
    paths.flat_map(read).collect()
}

/// Returns each file and folder below a folder, with the content of the files.
fn snapshot(folder: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut entries = BTreeMap::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            entries.extend(snapshot(&path));
        }
        entries.insert(path.clone(), fs::read(path).ok());
    }
    entries
}

/// Checks that the command fails with these texts, and changes nothing.
#[track_caller]
fn assert_refused(folder: &Path, arguments: &[&str], texts: &[&str]) {
    let before = snapshot(folder);
    new(folder, &[arguments, &["--git", URL]].concat()).expect(2, texts);
    assert!(snapshot(folder) == before, "{arguments:?} has changed the folder");
}

fn read(folder: &Path, file: &str) -> String {
    fs::read_to_string(folder.join(file)).unwrap()
}

fn write(folder: &Path, file: &str, content: impl AsRef<[u8]>) {
    let path = folder.join(file);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

#[test]
fn the_project_takes_rpcnet_from_the_repository_and_has_its_name() {
    let folder = tempfile::tempdir().unwrap();
    new(folder.path(), &["web-shop", "--git", URL]).expect(0, &["cd web-shop && cargo run"]);

    let project = folder.path().join("web-shop");
    for dependency in dependencies(&project) {
        assert_eq!(dependency["source"], format!("git+{URL}"));
    }
    for file in ["Containerfile", "compose.yaml", "README.md"] {
        let text = fs::read_to_string(project.join(file)).unwrap();
        assert!(text.contains("web-shop") && !text.contains("{{"), "{text}");
    }

    let main = include_str!("../../../template/src/main.rs").lines().filter(|line| !line.starts_with("//>"));
    assert_eq!(Vec::from_iter(read(&project, "src/main.rs").lines()), Vec::from_iter(main));
}

#[test]
fn cargo_run_has_one_program_to_start_after_a_second_one_was_added() {
    let folder = tempfile::tempdir().unwrap();
    new(folder.path(), &["web-shop", "--git", URL]).expect(0, &[]);

    let project = folder.path().join("web-shop");
    fs::create_dir(project.join("src/bin")).unwrap();
    fs::write(project.join("src/bin/caller.rs"), "fn main() {}").unwrap();

    let package = packages(&project).into_iter().find(|package| package["name"] == "web-shop").unwrap();
    assert_eq!(package["default_run"], "web-shop");
}

#[test]
fn each_variant_has_its_modules_and_no_syntax_of_the_template() {
    for (flags, has_postgres) in [(&[][..], false), (&["--postgres"], true)] {
        let folder = tempfile::tempdir().unwrap();
        new(folder.path(), &[&["shop", "--git", URL], flags].concat()).expect(0, &["cd shop && "]);
        let project = folder.path().join("shop");
        dependencies(&project);

        for (path, text) in files(&project) {
            for syntax in ["{{if", "{{else", "{{end", "{{name", "{{exclusion", "#[path", "ANCHOR", "//>"] {
                assert!(!text.contains(syntax), "{syntax} in {}", path.display());
            }
            for module in text.lines().filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';')) {
                let module = path.with_file_name(module);
                assert!(module.with_extension("rs").exists() || module.join("mod.rs").exists(), "{module:?}");
            }
        }

        for (file, part) in [("Cargo.toml", "sqlx"), ("compose.yaml", "[web]"), ("README.md", "DATABASE_URL")]
        {
            assert_eq!(
                fs::read_to_string(project.join(file)).unwrap().contains(part),
                has_postgres,
                "{file}"
            );
        }
        assert_eq!(project.join("migrations/0001_orders.sql").exists(), has_postgres);
    }
}

#[test]
fn compose_publishes_the_port_that_the_readme_gives_to_the_command() {
    let folder = tempfile::tempdir().unwrap();
    new(folder.path(), &["shop", "--git", URL]).expect(0, &[]);
    let read = |file| fs::read_to_string(folder.path().join("shop").join(file)).unwrap();

    let (readme, compose) = (read("README.md"), read("compose.yaml"));
    let (_, section) = readme.split_once("## Run containers").unwrap();
    let seed = section.split_whitespace().find_map(|word| word.strip_prefix("RPCNET_RPC_SEEDS=")).unwrap();
    let (_, port) = seed.split_once(':').unwrap();

    assert!(compose.contains(&format!("RPCNET_RPC_ADDRESS: \"0.0.0.0:{port}\"")), "{compose}");
    assert!(compose.contains(&format!("\"{seed}:{port}\"")), "{compose}");
}

#[cfg(unix)]
#[test]
fn the_name_is_the_last_part_of_a_path_and_a_relative_source_still_leads_to_the_repository() {
    use std::os::unix::fs::symlink;

    for typed in [
        "./shop",
        "shop/",
        "services/shop",
        "my services/./shop//",
        "../other/shop",
        "link/shop",
        ".",
        "ABSOLUTE",
    ] {
        let root = tempfile::tempdir().unwrap();
        let current = root.path().join("work/shop");
        fs::create_dir_all(&current).unwrap();
        symlink(repository(), current.join("source")).unwrap();
        symlink(root.path(), current.join("link")).unwrap();

        let typed = typed.replace("ABSOLUTE", root.path().join("shop").to_str().unwrap());
        let word = if typed.contains(' ') { format!("'{typed}'") } else { typed.clone() };
        let advice = format!("the project shop; start it with: cd {word} &&");
        new(&current, &[&typed, "--path", "source"]).expect(0, &[&advice]);

        for dependency in dependencies(&current.join(&typed)) {
            let manifest = Path::new(dependency["path"].as_str().unwrap()).join("Cargo.toml");
            assert!(manifest.is_file(), "{typed}: {dependency}");
        }
    }
}

#[test]
fn converts_the_addresses_of_git_and_pins_a_revision() {
    let cases: [(&[&str], &str); 18] = [
        (&["ssh://git@host:2222/home/ann@corp.com/r.git"], "ssh://git@host:2222/home/ann@corp.com/r.git"),
        (&["http://host:3000/@my.org/rpcnet"], "http://host:3000/@my.org/rpcnet"),
        (&["ssh://deploy-service-account@host/r"], "ssh://deploy-service-account@host/r"),
        (&["git@git.example:org/rpcnet.git"], "ssh://git@git.example/org/rpcnet.git"),
        (&["ann@host:/srv/rpcnet.git"], "ssh://ann@host/srv/rpcnet.git"),
        (&["git.example:~/rpcnet.git"], "ssh://git.example/~/rpcnet.git"),
        (&["git@[::1]:rpcnet.git"], "ssh://git@[::1]/rpcnet.git"),
        (&["ssh://git@host:2222/rpcnet.git"], "ssh://git@host:2222/rpcnet.git"),
        (&[" git+HTTPS://git.example/rpcnet.git\n"], URL),
        (&["http://host:3000/@org/rpcnet"], "http://host:3000/@org/rpcnet"),
        (&["ssh://git@host:2222/~ann@corp/r.git"], "ssh://git@host:2222/~ann@corp/r.git"),
        (&["https://gitea/team@corp/r.git"], "https://gitea/team@corp/r.git"),
        (&["ssh://APKAEIBAERJR2EXAMPLE@git.example/r"], "ssh://APKAEIBAERJR2EXAMPLE@git.example/r"),
        (&["git@myalias:org/r.git"], "ssh://git@myalias/org/r.git"),
        (&["file:///srv/a@b.c/r.git"], "file:///srv/a@b.c/r.git"),
        (&[URL, "--rev", "90640fc8"], "https://git.example/rpcnet.git?rev=90640fc8"),
        (&[URL, "--tag", "v\"1\"}x"], "https://git.example/rpcnet.git?tag=v\"1\"}x"),
        (&[URL, "--branch", "next"], "https://git.example/rpcnet.git?branch=next"),
    ];

    for (arguments, source) in cases {
        let folder = tempfile::tempdir().unwrap();
        let output = new(folder.path(), &[&["shop", "--git"], arguments].concat());
        assert!(!output.expect(0, &[]).stderr.contains("secret"), "{output:?}");

        for dependency in dependencies(&folder.path().join("shop")) {
            assert_eq!(dependency["source"], format!("git+{source}"));
        }
    }
}

#[test]
fn a_note_explains_an_address_whose_path_loses_the_home_folder() {
    for (address, has_note) in
        [("ann@host:r.git", true), ("ann@host:/srv/r.git", false), ("ann@host:~/r.git", false)]
    {
        let folder = tempfile::tempdir().unwrap();
        let output = new(folder.path(), &["shop", "--git", address]);
        assert_eq!(output.expect(0, &[]).stderr.contains("home folder"), has_note, "{address}");
    }
}

#[test]
fn an_empty_path_is_the_current_folder() {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("shop");
    new(repository(), &[project.to_str().unwrap(), "--path", ""]).expect(0, &[]);

    for dependency in dependencies(&project) {
        assert_eq!(Path::new(dependency["path"].as_str().unwrap()).parent().unwrap(), repository());
    }
}

#[test]
fn only_the_tests_of_the_project_have_test_features() {
    for flags in [&[][..], &["--postgres"]] {
        let folder = tempfile::tempdir().unwrap();
        new(folder.path(), &[&["shop", "--git", URL], flags].concat()).expect(0, &[]);

        let manifest = fs::read_to_string(folder.path().join("shop/Cargo.toml")).unwrap();
        for section in manifest.split("\n[") {
            let has_test_features = section.contains("testkit") || section.contains("test-util");
            assert_eq!(has_test_features, section.starts_with("dev-dependencies]"), "{section}");
        }
    }
}

#[cfg(unix)]
#[test]
fn the_readme_adds_only_the_missing_keys_to_the_variables_of_compose() {
    let readme = include_str!("../../../template/README.md.in");
    let lines = Vec::from_iter(readme.lines().filter(|line| line.contains(" .env")));
    let script = format!(
        "docker() {{ echo 7; }}; openssl() {{ echo new; }}; cat() {{ echo token; }}\n{}",
        lines.join("\n")
    );

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(".env");
    fs::write(&file, "POSTGRES_PASSWORD=old").unwrap();
    for _ in 0..2 {
        Output::of(Command::new("sh").args(["-c", &script]).current_dir(&folder)).expect(0, &[]);
        assert_eq!(
            fs::read_to_string(&file).unwrap(),
            "POSTGRES_PASSWORD=old\nSECRETS_OWNER=7\n\nMONITORING_TOKEN=token\n"
        );
    }
}

#[test]
fn a_url_whose_path_can_end_a_login_is_accepted_with_a_note_that_does_not_quote_it() {
    for url in [
        "ssh://ann@host:2222/home/hunter2@corp.com/r.git",
        "http://host:3000/hunter2@corp/r",
        "https://ann:123/~hunter2@gitea/r.git",
        "https://ann:/hunter2@gitea/r",
        "https://ann@hunter2/@git.example/r",
    ] {
        let folder = tempfile::tempdir().unwrap();
        let output = new(folder.path(), &["shop", "--git", url]);

        output.expect(0, &["remove it from Cargo.toml", "credential helper"]);
        assert!(!format!("{output:?}").contains("hunter2"), "{url}");
    }
}

#[test]
fn neither_a_file_nor_the_output_has_the_token_of_a_url() {
    let cases: [(&[&str], i32, &str); _] = [
        (&["shop", "--git", "https://git.example/@org/r?token=hunter2"], 0, "--rev"),
        (&["shop", "--git", "https://ann:p@hunter2.w/rd@host/r"], 2, "credential helper"),
        (&["shop", "--git", "file:///srv/r?token=hunter2"], 0, "file:///srv/r"),
        (&["shop", "--git", "oauth2:hunter2"], 2, "needs a URL"),
        (&["shop", "--name", "https://hunter2@git.example/r", "--git", URL], 2, "--name needs"),
        (&["shop", "https://hunter2@git.example/r"], 2, "--git"),
        (&["shop", "https://hunter2@git.example/r", "--git", URL], 2, "one folder"),
        (&["shop", "--git", "https://hunter2@git.example/rpcnet.git"], 0, URL),
        (&["shop", "--git", "https://ann:hunter2@git.example/rpcnet.git"], 0, URL),
        (&["shop", "--git", "https://ann@x:hunter2#@git.example/rpcnet.git"], 2, "credential helper"),
        (&["shop", "--git", "https://hunter2:1#@git.example/rpcnet.git"], 2, "credential helper"),
        (&["shop", "--git", "https://git.example/rpcnet.git?private_token=hunter2"], 0, URL),
        (&["shop", "--git", "https://git.example/rpcnet.git#hunter2"], 0, URL),
        (&["shop", "--git", "git://hunter2@git.example/rpcnet.git"], 0, "credential helper"),
        (&["shop", "--git", "ssh://git:hunter2@git.example/rpcnet.git"], 0, "ssh://git@git.example/"),
        (&["shop", "--git", "https://ann:hunter2/x@git.example/rpcnet.git"], 2, "credential helper"),
        (&["shop", "--git", "https://git.example?token=hunter2"], 2, "needs a URL"),
        (&["shop", "--git", "ann.lee:hunter2@git.example/rpcnet.git"], 2, "needs a URL"),
        (&["shop", "--git", URL, "--rev", "https://hunter2@git.example/rpcnet"], 2, "--rev needs"),
        (&["shop", "--path", "https://git.example/rpcnet?token=hunter2"], 2, "use --git"),
        (&["https://hunter2@git.example/shop", "--git", URL], 2, "with --git"),
    ];

    for (arguments, status, text) in cases {
        let folder = tempfile::tempdir().unwrap();
        let output = new(folder.path(), arguments);
        output.expect(status, if status == 0 { &["can be a secret"] } else { &[] });

        let written = format!("{output:?} {:?}", files(folder.path()));
        assert!(written.contains(text) && !written.contains("hunter2"), "{arguments:?}: {output:?}");
    }
}

#[test]
fn only_the_manifest_has_the_user_of_ssh() {
    for address in
        ["glpat-hunter2hunter2hunter@git.example:r", "ssh://glpat-hunter2hunter2hunter@git.example/r#1"]
    {
        let folder = tempfile::tempdir().unwrap();
        let output = new(folder.path(), &["shop", "--git", address]);
        assert!(!format!("{:?}", output.expect(0, &[])).contains("hunter2"), "{output:?}");

        for dependency in dependencies(&folder.path().join("shop")) {
            assert_eq!(dependency["source"], "git+ssh://glpat-hunter2hunter2hunter@git.example/r");
        }
    }
}

#[cfg(unix)]
#[test]
fn a_relative_or_absolute_path_can_have_any_characters() {
    let folder = tempfile::tempdir().unwrap();
    let relative = "it's \"{{rpcnet-app}}\" ü";
    let absolute = folder.path().join(relative);
    std::os::unix::fs::symlink(repository(), &absolute).unwrap();

    for (name, path) in [("first", relative), ("second", absolute.to_str().unwrap())] {
        new(folder.path(), &[name, "--path", path]).expect(0, &["container"]);

        for dependency in dependencies(&folder.path().join(name)) {
            assert_eq!(Path::new(dependency["path"].as_str().unwrap()).parent().unwrap(), absolute);
        }
    }
}

#[test]
fn a_conflict_leaves_the_folder_as_it_was() {
    for name in ["rustfmt.toml", "src"] {
        let folder = tempfile::tempdir().unwrap();
        let project = folder.path().join("shop");
        fs::create_dir(&project).unwrap();
        fs::write(project.join(name), "mine").unwrap();

        new(folder.path(), &["shop", "--git", URL]).expect(2, &[name, "nothing was written"]);
        assert_eq!(fs::read_to_string(project.join(name)).unwrap(), "mine");
        assert_eq!(fs::read_dir(&project).unwrap().count(), 1);

        fs::rename(project.join(name), project.join("notes.txt")).unwrap();
        new(folder.path(), &["shop", "--git", URL]).expect(0, &[]);
    }
}

#[test]
fn explains_an_invalid_name_or_source() {
    let folder = tempfile::tempdir().unwrap();
    let rejects = |arguments: &[&str], text| _ = new(folder.path(), arguments).expect(2, &[text]);

    for name in ["", "Shop", "my shop", "1shop", "a/B", "/", "..", "shop-", "a-_b", "läden", &"a".repeat(41)]
    {
        rejects(&[name, "--git", URL], "such as `web-shop`");
    }
    rejects(&["..", "--git", URL], "must end with the name");
    if cfg!(unix) {
        rejects(&["a:b/shop", "--git", URL], "a folder with `:`");
    }
    rejects(&["shop", "--name", "Shop", "--git", URL], "such as `web-shop`");
    rejects(&["rpcnet", "--git", URL], "`my-rpcnet`");
    rejects(&["build", "--git", URL], "`my-build`");

    rejects(&["shop"], "--git");
    for address in [
        "",
        "../rpcnet",
        r"C:\rpcnet",
        "https:/git.example/rpcnet",
        "https://",
        "ftp://a.example/b",
        "git@host:",
        "myalias:org/r.git",
    ] {
        rejects(&["shop", "--git", address], "`git@HOST:PATH`");
    }
    rejects(&["shop", "--git", URL, "--rev", ""], "--rev needs");
    rejects(&["shop", "--git", URL, "--rev", "90640fc8", "--tag", "v1"], "cannot be used with");
    rejects(&["shop", "--path", ".", "--rev", "90640fc8"], "cannot be used with");
    rejects(&["shop", "--path", "."], "the top folder");
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
}
