//! `rpcnet new` below an existing `Cargo.toml`.

use std::{fs, path::Path, process::Command};

use serde_json::Value;
use tempfile::TempDir;

use super::{
    Output, URL, assert_refused, dependencies, files, new, packages, read, repository, snapshot, write,
};

const PATTERN: &str = "[workspace]\nresolver = \"3\"\nmembers = [\"services/*\"]\n";
const LIST: &str = "[workspace]\nresolver = \"3\"\nmembers = [\"services/billing\"]\n";
const ROOT_PACKAGE: &str = "[package]\nname = \"root\"\nedition = \"2021\"\n";

/// Returns a folder with this manifest, and with the package `services/billing`.
fn workspace(manifest: &str) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    write(root.path(), "Cargo.toml", manifest);
    write(root.path(), "src/lib.rs", "");
    add_package(root.path(), "services/billing", "billing", "");
    root
}

fn add_package(root: &Path, folder: &str, name: &str, sections: &str) {
    let manifest = format!("[package]\nname = \"{name}\"\nedition = \"2018\"\n{sections}");
    write(&root.join(folder), "Cargo.toml", manifest);
    write(&root.join(folder), "src/lib.rs", "");
}

fn add_shop(root: &Path) -> Output {
    let output = new(root, &["services/shop", "--git", URL]);
    output.expect(0, &[]);
    output
}

/// Returns the names of the members, as cargo reads them in a folder.
fn members(folder: &Path) -> Vec<String> {
    let mut names =
        Vec::from_iter(packages(folder).iter().map(|package| package["name"].as_str().unwrap().to_owned()));
    names.sort();
    names
}

fn package(folder: &Path, name: &str) -> Value {
    packages(folder).into_iter().find(|package| package["name"] == name).unwrap()
}

#[test]
fn a_workspace_with_a_pattern_gets_a_member_and_keeps_its_files() {
    for flags in [&[][..], &["--postgres"]] {
        let root = workspace(&format!(
            "{PATTERN}[profile.dev]\nopt-level = 1\n[patch.crates-io]\nbilling.path = \"services/billing\"\n"
        ));
        let root = root.path();
        for file in ["Cargo.lock", ".gitignore", ".git/HEAD"] {
            write(root, file, "# mine\n");
        }

        let before = snapshot(root);
        new(root, &[&["services/shop", "--git", URL], flags].concat()).expect(0, &["is a member of"]);

        let mut after = snapshot(root);
        after.retain(|path, _| !path.starts_with(root.join("services/shop")));
        assert!(after == before);

        for folder in ["", "services/billing", "services/shop", "services/shop/api"] {
            assert_eq!(members(&root.join(folder)), ["billing", "shop", "shop-api"]);
        }
        for dependency in dependencies(root) {
            assert_eq!(dependency["source"], format!("git+{URL}"));
        }

        // Cargo warns about a section that only the root may have.
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["metadata", "--no-deps", "--offline", "--format-version=1"]).current_dir(root);
        assert_eq!(Output::of(&mut cargo).stderr, "");
    }
}

#[test]
fn the_list_of_members_gets_an_entry_and_keeps_each_other_byte() {
    // `«` and `»` enclose the inserted text.
    let cases = [
        "[workspace]\nmembers = ['services/billing'«, \"services/shop\"»] # ours ]\n",
        "[workspace]\nmembers = [ 'services/billing'«, \"services/shop\"», ]",
        "[workspace]\nmembers = [«\"services/shop\"»]\n",
        "[workspace]\nmembers = [\n  # none\n«    \"services/shop\",\n»]\n",
        "# ü\n[workspace]\nmembers = [\n\t'services/billing', # bills\n«\t\"services/shop\",\n»]\n\n\n# end",
        "[workspace]\nmembers = [\n  'services/billing'«,» # bills, too\n«  \"services/shop\",\n»]\n",
        "\u{feff}[workspace]\r\nmembers = [\r\n  'services/billing',\r\n«  \"services/shop\",\r\n»]\r\n# mixed\n",
        "workspace.members = ['services/billing'«, \"services/shop\"»]\n",
        "workspace = { members = ['services/billing'«, \"services/shop\"»] }\n",
        "[workspace]\nmembers = ['services/b*'«, \"services/shop\"»]\ndefault-members = ['services/billing']\n",
        "[workspace]\nmembers = ['services/shop']\n",
        "# ours\n[workspace] # all\r\n«members = [\"services/shop\"]\r\n»resolver = '2'\r\n",
        "[package]\nname = 'root'\n\n[workspace]«\nmembers = [\"services/shop\"]\n»",
        "[workspace.package]\nlicense = 'MIT'\n[workspace]\n«members = [\"services/shop\"]\n»",
        "[package]\nname = 'root'\n[workspace.dependencies]\n«\n[workspace]\nmembers = [\"services/shop\"]\n»",
    ];

    for case in cases {
        let root = workspace(&String::from_iter(case.split(['«', '»']).step_by(2)));
        add_shop(root.path());

        assert_eq!(read(root.path(), "Cargo.toml"), case.replace(['«', '»'], ""));
        assert!(members(root.path()).ends_with(&["shop".into(), "shop-api".into()]), "{case}");
    }
}

#[test]
fn the_command_finds_the_workspace_from_each_folder() {
    for (current, typed) in [
        ("services/shop", "."),
        ("services", "shop/"),
        ("services/billing", "../shop"),
        ("services/billing", "shop"),
    ] {
        for manifest in [PATTERN, LIST] {
            let root = workspace(manifest);
            let current = root.path().join(current);
            fs::create_dir_all(&current).unwrap();

            new(&current, &[typed, "--git", URL]).expect(0, &[]);
            assert_eq!(members(root.path()), ["billing", "shop", "shop-api"], "{typed}");
        }
    }
}

#[cfg(unix)]
#[test]
fn a_linked_manifest_stays_a_link_with_its_mode() {
    use std::os::unix::fs::{PermissionsExt, symlink};

    let root = workspace(LIST);
    let (link, file) = (root.path().join("Cargo.toml"), root.path().join("real.toml"));
    fs::rename(&link, &file).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o660)).unwrap();
    symlink(&file, &link).unwrap();

    add_shop(root.path());
    assert!(link.is_symlink() && read(root.path(), "real.toml").contains("services/shop"));
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o660);
}

#[test]
fn an_excluded_project_and_one_below_a_plain_package_are_their_own_workspace() {
    let manifests = [
        format!("{PATTERN}exclude = [\"services/shop\"]\n"),
        format!("{LIST}exclude = [\"./services/\"]\n"),
        format!("{ROOT_PACKAGE}[workspace]\nmembers = [\".\"]\nexclude = [\"services/shop\"]\n"),
        ROOT_PACKAGE.to_owned(),
    ];

    for manifest in manifests {
        let root = workspace(&manifest);
        let before = members(root.path());
        add_shop(root.path());

        assert_eq!(read(root.path(), "Cargo.toml"), manifest);
        assert_eq!(members(root.path()), before);
        assert_eq!(members(&root.path().join("services/shop")), ["shop", "shop-api"]);
    }
}

#[test]
fn a_member_inherits_as_with_cargo_new_but_keeps_its_edition_and_compiler() {
    let root = workspace(&format!(
        "{PATTERN}[workspace.package]\nversion = '2.1.0'\nlicense = 'MIT'\nedition = '2018'\nrust-version = '1.60'\n\
         publish = true\nname = 'unused'\n[workspace.lints.rust]\nunused_must_use = 'deny'\n"
    ));
    add_shop(root.path());

    for name in ["shop", "shop-api"] {
        let package = package(root.path(), name);
        let values =
            ["version", "license", "edition", "rust_version"].map(|key| package[key].as_str().unwrap());
        assert_eq!(values, ["2.1.0", "MIT", "2024", env!("CARGO_PKG_RUST_VERSION")]);
        assert_eq!(package["publish"], Value::Array(Vec::new()));

        let manifest = fs::read_to_string(package["manifest_path"].as_str().unwrap()).unwrap();
        assert!(manifest.ends_with("\n[lints]\nworkspace = true\n"), "{manifest}");
    }
}

#[test]
fn a_note_explains_only_the_resolver_that_builds_test_features_into_the_program() {
    for (manifest, has_note) in [
        ("[workspace]\n", true),
        ("[workspace]\nresolver = '1'\n", true),
        ("[workspace]\nresolver = '2'\n", false),
        ("[package]\nname = 'root'\nedition = '2018'\n[workspace]\n", true),
        ("[package]\nname = 'root'\nedition = '2018'\nresolver = '2'\n[workspace]\n", false),
        ("[package]\nname = 'root'\nedition = '2021'\n[workspace]\n", false),
        (
            "[package]\nname = 'root'\nedition.workspace = true\n[workspace]\npackage.edition = '2024'\n",
            false,
        ),
    ] {
        let root = workspace(manifest);
        assert_eq!(add_shop(root.path()).stderr.contains("resolver 1"), has_note, "{manifest}");
    }
}

#[test]
fn two_projects_share_no_name_of_a_library_or_a_program() {
    let root = workspace(LIST);
    add_shop(root.path());
    new(root.path(), &["services/web-shop", "--postgres", "--git", URL]).expect(0, &[]);

    let packages = packages(root.path());
    let targets = packages.iter().flat_map(|package| package["targets"].as_array().unwrap());
    let targets = targets.filter(|target| target["kind"][0] == "lib" || target["kind"][0] == "bin");
    let mut names = Vec::from_iter(targets.map(|target| target["name"].as_str().unwrap()));
    names.sort_unstable();
    assert_eq!(
        names,
        ["billing", "shop", "shop_api", "shop_services", "web-shop", "web_shop_api", "web_shop_services"]
    );

    // With `default-run`, `cargo run` in the root would start the shop in place of an existing program.
    assert!(packages.iter().all(|package| package["default_run"].is_null()));
}

#[test]
fn a_name_that_a_member_has_is_refused() {
    for (name, sections, taken) in [
        ("shop", "", "`shop`"),
        ("shop-api", "", "`shop-api`"),
        ("shop_api", "", "`shop_api`"),
        ("other", "[[bin]]\nname = 'shop'\npath = 'src/lib.rs'\n", "`shop`"),
        ("other", "[lib]\nname = 'shop_services'\n", "`shop_services`"),
    ] {
        let root = workspace(PATTERN);
        add_package(root.path(), "services/old", name, sections);
        assert_refused(root.path(), &["services/shop"], &["nothing was written", taken, "old", "--name"]);

        new(root.path(), &["services/shop", "--name", "store", "--git", URL]).expect(0, &[]);
        assert!(members(root.path()).contains(&"store".to_owned()));
    }
}

#[test]
fn a_workspace_that_cargo_would_reject_stays_as_it_was() {
    for (manifest, folder, text) in [
        // The pattern would match a folder without a package.
        (PATTERN, "services/team/shop", "team"),
        ("[workspace]\nmembers = ['missing']\n", "shop", "missing"),
        ("[workspace\n", "shop", "cannot read"),
        ("workspace.resolver = '3'\n", "shop", "add \"shop\" to its `workspace.members`"),
        ("workspace = {}\n", "shop", "add \"shop\" to its `workspace.members`"),
    ] {
        assert_refused(workspace(manifest).path(), &[folder], &["Cargo.toml", text]);
    }

    // The empty folder hides the other members until the project is written.
    let root = workspace(PATTERN);
    fs::create_dir(root.path().join("services/shop")).unwrap();
    assert_refused(root.path(), &["services/shop", "--name", "billing"], &["two packages named `billing`"]);
}

#[test]
fn a_copy_of_rpcnet_inside_of_the_workspace_does_not_become_a_member() {
    let root = workspace(PATTERN);
    write(root.path(), "vendor/rpcnet/Cargo.toml", "[workspace]\nmembers = ['rpcnet', 'rpcnet-app']\n");
    for name in ["rpcnet", "rpcnet-app"] {
        add_package(&root.path().join("vendor/rpcnet"), name, name, "");
    }

    for folder in ["services/shop", "services/store"] {
        new(root.path(), &[folder, "--path", "vendor/rpcnet"]).expect(0, &[]);
    }
    assert_eq!(members(root.path()), ["billing", "shop", "shop-api", "store", "store-api"]);
    assert_eq!(read(root.path(), "Cargo.toml").matches("vendor/rpcnet").count(), 1);
}

#[test]
fn a_member_takes_rpcnet_from_a_folder_outside_of_the_workspace() {
    let root = workspace(PATTERN);
    new(root.path(), &["services/shop", "--path", repository().to_str().unwrap()]).expect(0, &[]);

    assert_eq!(read(root.path(), "Cargo.toml"), PATTERN);
    for dependency in dependencies(root.path()) {
        assert_eq!(Path::new(dependency["path"].as_str().unwrap()).parent().unwrap(), repository());
    }
}

#[test]
fn the_readme_and_the_image_of_a_member_use_the_workspace() {
    let root = workspace(PATTERN);
    add_shop(root.path());
    let project = root.path().join("services/shop");

    for (file, part) in [
        ("README.md", " ../../target/debug/shop orders"),
        ("README.md", "BLESS=1 cargo test -p shop -p shop-api"),
        ("compose.yaml", r#"context: ../.., dockerfile: "services/shop/Containerfile""#),
        ("Containerfile", "--package shop "),
        ("Containerfile.dockerignore", "\n**/secrets\n"),
        (".gitignore", "\n/secrets\n"),
    ] {
        assert!(read(&project, file).contains(part), "{part} in {file}");
    }
    for (path, text) in files(&project) {
        let is_rust = path.extension().is_some_and(|extension| extension == "rs");
        assert!(!text.contains(if is_rust { "//>" } else { "{{" }), "{}", path.display());
    }
}

#[test]
fn no_image_of_the_workspace_gets_files_that_another_one_ignores() {
    let root = workspace(PATTERN);
    write(root.path(), ".dockerignore", "*.pem\r\n!a.key\r\n.aws");
    write(root.path(), ".containerignore", "*.key");
    add_shop(root.path());

    assert_eq!(
        read(root.path(), ".dockerignore"),
        "*.pem\r\n!a.key\r\n.aws\r\n/services/shop/secrets\r\n/services/shop/.env\r\n"
    );
    assert!(
        read(root.path(), "services/shop/Containerfile.dockerignore")
            .contains("\n*.key\n*.pem\n.aws\n!/services/shop/Cargo.toml\n")
    );
}

#[test]
fn an_excluded_project_must_not_break_the_workspace_either() {
    let root = workspace(&format!("{PATTERN}exclude = ['services/team/shop']\n"));
    assert_refused(root.path(), &["services/team/shop"], &["would break", "nothing was written"]);
}

#[test]
fn the_variant_with_postgres_needs_a_version_of_sqlite_that_sqlx_accepts() {
    let root = workspace(PATTERN);
    let lock =
        |version| format!("version = 4\n\n[[package]]\nname = \"libsqlite3-sys\"\nversion = \"{version}\"\n");

    write(root.path(), "Cargo.lock", lock("0.28.0"));
    assert_refused(
        root.path(),
        &["services/shop", "--postgres"],
        &["libsqlite3-sys 0.30", "workspace.exclude"],
    );

    write(root.path(), "Cargo.lock", lock("0.30.1"));
    new(root.path(), &["services/shop", "--postgres", "--git", URL]).expect(0, &[]);
}

#[test]
fn the_existing_images_ignore_the_secrets_of_a_member_and_of_an_excluded_project() {
    for exclusion in ["", "exclude = ['services/shop']\n"] {
        for (existing, changed) in [("Dockerfile", ".dockerignore"), (".containerignore", ".containerignore")]
        {
            let root = workspace(&format!("{PATTERN}{exclusion}"));
            write(root.path(), existing, "");
            add_shop(root.path());

            assert_eq!(read(root.path(), changed), "/services/shop/secrets\n/services/shop/.env\n");
        }
    }
}

#[test]
fn a_package_below_a_new_member_must_stay_readable() {
    let root = workspace(&format!("{LIST}exclude = ['shop/tool']\n"));
    add_package(root.path(), "shop/tool", "tool", "");
    assert_refused(root.path(), &["shop"], &["would break", "tool"]);

    let clone = tempfile::tempdir().unwrap();
    add_package(clone.path(), "shop/api/client", "client", "");
    assert_refused(clone.path(), &["shop"], &["would break", "client"]);
}
