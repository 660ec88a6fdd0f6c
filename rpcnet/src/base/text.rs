//! Reads settings and files as people type them and editors save them.
//!
//! The result is the same as for clean input, or an error that names the cause.

use std::{
    fmt::{self, Write},
    fs, io,
    path::{Path, PathBuf},
};

/// The byte order mark, which some editors on Windows put at the start of a file.
const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Returns whether a character is white space, or an invisible one that comes along with copied text.
pub fn is_blank(character: char) -> bool {
    character.is_whitespace() || matches!(character, '\u{feff}' | '\u{200b}')
}

/// Returns whether a character is a straight or a typographic quote.
pub fn is_quote(character: char) -> bool {
    matches!(character, '"' | '\'' | '“' | '”' | '‘' | '’')
}

/// Removes [blank](is_blank) characters from both ends.
pub fn trim(text: &str) -> &str {
    text.trim_matches(is_blank)
}

/// Removes blank characters and quotes from both ends. Files of environment variables often keep the quotes in the value.
pub fn unquote(text: &str) -> &str {
    text.trim_matches(|character| is_blank(character) || is_quote(character))
}

/// Returns the items of a list that is separated by commas, semicolons or white space, without quotes and empty items.
pub fn split_list(text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |character| is_blank(character) || matches!(character, ',' | ';');
    text.split(is_separator).map(unquote).filter(|item| !item.is_empty())
}

/// Returns whether a duration has the unit `M`. It means months, but people also write it for minutes.
pub fn has_months(duration: &str) -> bool {
    duration.split(|character: char| !character.is_alphabetic()).any(|unit| unit == "M")
}

/// Returns the text of a file without its byte order mark.
///
/// # Errors
///
/// Returns an error if the content is not UTF-8. It never contains the content, which can be a secret.
pub fn decode(bytes: &[u8]) -> io::Result<&str> {
    let bytes = bytes.strip_prefix(BYTE_ORDER_MARK.as_bytes()).unwrap_or(bytes);

    // No text has a zero byte. With them, ASCII in UTF-16 would pass as UTF-8.
    let valid_len = match str::from_utf8(bytes).map(|text| (text, text.find('\0'))) {
        Ok((text, None)) => return Ok(text),
        Ok((_, Some(zero))) => zero,
        Err(error) => error.valid_up_to(),
    };

    let line = bytes[..valid_len].split(|&byte| byte == b'\n').count();
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        format!("line {line} is not valid UTF-8; save it as UTF-8"),
    ))
}

/// Reads a file, and [decodes](decode) it.
///
/// # Errors
///
/// Returns an error if the file cannot be read or is not UTF-8.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&read_bytes(path.as_ref())?).map(str::to_owned)
}

/// Reads a file without decoding it.
///
/// # Errors
///
/// Returns the error of the system, with a hint if the path seems to have stray characters.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path).map_err(|error| match path.to_str() {
        Some(text)
            if error.kind() == io::ErrorKind::NotFound && unquote(text) != text && is_file_name(path) =>
        {
            io::Error::new(error.kind(), format!("{error}; remove the white space or quotes around {text:?}"))
        }
        _ => error,
    })
}

/// Returns the path of a file that cannot be read, for an error.
///
/// A setting can have a secret in the place of the path of its file. The result is therefore the path only if it exists, or has the form
/// `FOLDER/NAME.EXT`, which no key and no URL with a password has. Otherwise it is the part that exists, and a placeholder that names
/// `setting`.
pub fn shown_path(path: &Path, setting: &str) -> PathBuf {
    let folder = path.ancestors().find(|folder| folder.is_dir()).unwrap_or(Path::new(""));
    if path.exists() || path.strip_prefix(folder).is_ok_and(is_file_name) {
        return path.to_owned();
    }

    folder.join(format!("<hidden: {setting} needs a path of an existing file, and not its content>"))
}

fn is_file_name(path: &Path) -> bool {
    /// That of `monitoring.token`. The last part of a JSON Web Token is longer.
    const EXTENSION_BYTES_MAX: usize = 5;

    let text = path.to_string_lossy();
    let Some((stem, extension)) = unquote(&text).rsplit_once('.') else { return false };

    stem.chars().all(|character| character.is_alphanumeric() || "/\\:._-~ $(){}".contains(character))
        && (1..=EXTENSION_BYTES_MAX).contains(&extension.len())
        && extension.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// Logs a warning if a value starts or ends with a blank character.
///
/// It is for values that must equal those of other processes. Trimming them would separate this process from those that run with the same value
/// in release 0.2.5.
pub fn warn_if_padded(setting: &str, value: &str) {
    if trim(value) != value {
        tracing::warn!(
            setting,
            value,
            "the value starts or ends with white space, so it differs from the same value without it; remove the white space"
        );
    }
}

/// Formats a value with escapes for the characters that would split a line of a log or control a terminal.
#[derive(Debug)]
pub struct Printable<T>(pub T);

impl<T: fmt::Display> fmt::Display for Printable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.to_string().chars().try_for_each(|character| match character {
            // The separators of lines and paragraphs, and the overrides of the writing direction.
            '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => character.escape_unicode().fmt(f),
            _ if character.is_control() => character.escape_debug().fmt(f),
            _ => f.write_char(character),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_utf8_with_and_without_a_byte_order_mark() {
        assert_eq!(decode("\u{feff}zöne".as_bytes()).unwrap(), "zöne");
        assert_eq!(decode("zöne".as_bytes()).unwrap(), "zöne");
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn escapes_only_characters_that_change_the_layout() {
        let printed = Printable("zöne \"a\\b\"\r\n\u{1b}[2J\u{202e}").to_string();
        assert_eq!(printed, r#"zöne "a\b"\r\n\u{1b}[2J\u{202e}"#);
    }

    #[test]
    fn shows_only_a_path_that_exists_or_names_a_file() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
        let hex = "5a1e".repeat(16);

        for name in ["src", "missing.toml", "a b/gossip.keys\r", &format!("{hex}/tls.key")] {
            assert_eq!(shown_path(&folder.join(name), "`key`"), folder.join(name));
        }
        for secret in [
            "hunter2",
            &format!("{hex}\n"),
            &format!("{hex} # since v1.2"),
            "q/Zk3vT+8LmWx0/Rb5NcYe7HsUa2/Gd9JfPo4Vi1KwE=",
            "eyJhbGciOiJIUzI1NiJ9.e30.ZRrHA1JJJW8opsbCGfG_HACGpVUMN_a9IV7pAx_Zmeo",
            "redis://:hunter2@db.local",
            "postgres://db/shop?password=hunter.2",
        ] {
            let hidden = folder.join("<hidden: `key` needs a path of an existing file, and not its content>");
            assert_eq!(shown_path(&folder.join(secret), "`key`"), hidden);
        }
    }

    #[test]
    fn shows_a_missing_file_in_any_existing_folder() {
        let folder = tempfile::Builder::new().prefix("ann@corp+").tempdir().unwrap();
        let path = folder.path().join("tls.key");
        assert_eq!(shown_path(&path, "`key`"), path);
    }

    #[test]
    fn rejects_other_encodings() {
        let cases: [(&[u8], _); _] = [
            (b"\xff\xfea\0b\0", 1),
            (b"\xfe\xff\0a\0b", 1),
            (b"a\0b\0", 1),
            (b"\0a\0b", 1),
            (b"\xff\xfe\0\0a\0\0\0", 1),
            (b"a\nz\xf6ne\n", 2),
        ];

        for (bytes, line) in cases {
            assert_eq!(
                decode(bytes).unwrap_err().to_string(),
                format!("line {line} is not valid UTF-8; save it as UTF-8")
            );
        }
    }
}
