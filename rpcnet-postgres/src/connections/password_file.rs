//! Reads [password files](https://www.postgresql.org/docs/current/libpq-pgpass.html). sqlx would log a malformed line with its password.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use sqlx::postgres::PgConnectOptions;

/// Sets the password of the first matching line, in the files that sqlx reads.
pub(super) fn add_password(options: PgConnectOptions) -> PgConnectOptions {
    let port = options.get_port().to_string();
    let login =
        [options.get_host(), &port, options.get_database().unwrap_or_default(), options.get_username()];

    let mut files = env::var_os("PGPASSFILE").map(PathBuf::from).into_iter().chain(default_file());
    match files.find_map(|path| read(&path)?.lines().find_map(|line| password_in(line, login))) {
        Some(password) => options.password(&password),
        None => options,
    }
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
    fn a_line_matches_with_wildcards_and_escapes() {
        let password = |line| password_in(line, ["::1", "5432", "orders", "shop"]);

        assert_eq!(password(r"\:\:1:*:orders:shop:a:b\\c").as_deref(), Some(r"a:b\c"));
        assert_eq!(["*:*:*:ann:x", "*:*:*:shop", "#*:*:*:*:x", ""].map(password), [None, None, None, None]);
    }
}
