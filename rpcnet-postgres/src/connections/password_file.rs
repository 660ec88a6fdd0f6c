//! Reads [password files](https://www.postgresql.org/docs/current/libpq-pgpass.html). sqlx would log a malformed line with its password.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use sqlx::postgres::PgConnectOptions;

/// The folders that the usual builds of libpq have as their default.
const DEFAULT_SOCKET_FOLDERS: [&str; 4] = ["/var/run/postgresql", "/run/postgresql", "/private/tmp", "/tmp"];

/// Sets the password of the first matching line, in the files that sqlx reads.
pub(super) fn add_password(options: PgConnectOptions) -> PgConnectOptions {
    let port = options.get_port().to_string();
    let database = options.get_database().unwrap_or(options.get_username());
    let logins =
        Vec::from_iter(host_names(&options).map(|host| [host, &port, database, options.get_username()]));
    let password_of = |line: &str| logins.iter().find_map(|login| password_in(line, *login));

    let mut files = env::var_os("PGPASSFILE").map(PathBuf::from).into_iter().chain(default_file());
    match files.find_map(|path| read(&path)?.lines().find_map(password_of)) {
        Some(password) => options.password(&password),
        None => options,
    }
}

/// Returns the names by which a line can mean the host. In libpq, `localhost` also means the default socket.
fn host_names(options: &PgConnectOptions) -> impl Iterator<Item = &str> {
    let host = options.get_socket().and_then(|folder| folder.to_str()).unwrap_or(options.get_host());
    [host].into_iter().chain(DEFAULT_SOCKET_FOLDERS.contains(&host).then_some("localhost"))
}

fn default_file() -> Option<PathBuf> {
    if cfg!(windows) {
        return Some(Path::new(&env::var_os("APPDATA")?).join("postgresql/pgpass.conf"));
    }
    Some(env::home_dir()?.join(".pgpass"))
}

fn read(path: &Path) -> Option<String> {
    #[cfg(target_os = "linux")]
    if std::os::unix::fs::MetadataExt::mode(&fs::metadata(path).ok()?) & 0o77 != 0 {
        tracing::warn!(
            ?path,
            "the password file is ignored, because other users have access to it; set its mode to 600"
        );
        return None;
    }
    Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned())
}

/// Returns the rest of a line whose first fields match the host, the port, the database and the user.
fn password_in(line: &str, login: [&str; 4]) -> Option<String> {
    let (mut fields, mut field) = (Vec::new(), String::new());

    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => field.extend(characters.next()),
            ':' if fields.len() < login.len() => fields.push(std::mem::take(&mut field)),
            _ => field.push(character),
        }
    }

    let matching = fields.iter().zip(login).filter(|(field, value)| *field == "*" || field == value);
    (matching.count() == login.len()).then_some(field)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_has_the_name_of_its_folder() {
        let names = |folder| {
            host_names(&PgConnectOptions::new_without_pgpass().host("db").socket(folder))
                .collect::<Vec<_>>()
                .join(" ")
        };

        assert_eq!(names("/cloudsql/shop"), "/cloudsql/shop");
        assert_eq!(names("/var/run/postgresql"), "/var/run/postgresql localhost");
    }

    #[test]
    fn a_line_matches_with_wildcards_and_escapes() {
        let password = |line| password_in(line, ["::1", "5432", "orders", "shop"]);

        assert_eq!(password(r"\:\:1:*:orders:shop:a:b\\c").as_deref(), Some(r"a:b\c"));
        assert_eq!(["*:*:*:ann:x", "*:*:*:shop", "#*:*:*:*:x", ""].map(password), [None, None, None, None]);
    }
}
