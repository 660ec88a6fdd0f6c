//! The directory of `Tls::development`.

use std::{
    fs,
    sync::Barrier,
    time::{Duration, SystemTime},
};

use super::{reload::CertificateDir, *};

const FILES: [&str; 3] = ["tls.crt", "tls.key", "ca.crt"];
const HOUR: Duration = Duration::from_secs(3600);

fn folder_with_certificate(name: &str, expires_at: SystemTime) -> CertificateDir {
    let authority = CertificateAuthority::new().unwrap();
    let issued = authority.issue_with_validity([name], expires_at - 48 * HOUR, expires_at).unwrap();

    let folder = CertificateDir::new();
    for (file, pem) in FILES.iter().zip([issued.chain, issued.key, authority.roots()]) {
        fs::write(folder.file(file), pem_bytes(&pem)).unwrap();
    }
    folder
}

fn expired_folder() -> CertificateDir {
    folder_with_certificate("localhost", SystemTime::now() - HOUR)
}

fn contents(folder: &CertificateDir) -> [Option<String>; 3] {
    FILES.map(|file| fs::read_to_string(folder.file(file)).ok())
}

#[track_caller]
fn assert_refused(folder: &CertificateDir, file: &str) {
    let before = contents(folder);
    let error = Tls::development(folder.file("")).unwrap_err().to_string();

    assert!(error.contains(&folder.file(file).display().to_string()), "{error}");
    assert_eq!(contents(folder), before);
}

#[test]
fn processes_that_start_together_share_one_certificate() {
    let folder = CertificateDir::new();
    let path = folder.file("new/dev");
    let barrier = Barrier::new(8);
    let start = || {
        barrier.wait();
        Tls::development(&path).unwrap()
    };

    let all =
        std::thread::scope(|scope| [start; 8].map(|start| scope.spawn(start)).map(|tls| tls.join().unwrap()));
    Tls::development(&path).unwrap();

    assert!(all.iter().all(|tls| !tls.reload().unwrap()), "a certificate in use was replaced");
    assert_eq!(
        fs::read_dir(&path).unwrap().count(),
        FILES.len() + 1,
        "only the lock file remains beside them"
    );
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        let mode = fs::metadata(path.join("tls.key")).unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "other users can read the key");
    }
}

#[test]
fn keeps_other_files_when_it_creates_or_renews_its_certificate() {
    let last_day = folder_with_certificate("localhost", SystemTime::now() + HOUR);
    let interrupted = expired_folder();
    fs::remove_file(interrupted.file("tls.key")).unwrap();

    for folder in [CertificateDir::new(), expired_folder(), last_day, interrupted] {
        fs::create_dir(folder.file("database")).unwrap();
        let others = ["app.toml", "database/password"];
        others.iter().for_each(|file| fs::write(folder.file(file), file).unwrap());

        let tls = Tls::development(folder.file("")).unwrap();

        assert!(tls.status().borrow().expires_in().unwrap() > 48 * HOUR);
        assert_eq!(others.map(|file| fs::read_to_string(folder.file(file)).unwrap()), others);
    }
}

#[test]
fn never_replaces_a_certificate_or_key_from_another_source() {
    let other = folder_with_certificate("spiffe://prod/billing", SystemTime::now() - HOUR);
    assert_refused(&other, "tls.crt");

    for file in FILES {
        let foreign = fs::read_to_string(other.file(file)).unwrap();
        for folder in [CertificateDir::new(), expired_folder()] {
            let appended = fs::read_to_string(folder.file(file)).unwrap_or_default() + &foreign;
            for text in [foreign.as_str(), &appended, "another format"] {
                fs::write(folder.file(file), text).unwrap();
                assert_refused(&folder, file);
            }
        }
    }
}

#[test]
fn uses_a_certificate_from_another_source_until_it_expires() {
    let folder = folder_with_certificate("spiffe://prod/billing", SystemTime::now() + HOUR);
    let tls = Tls::development(folder.file("")).unwrap();
    assert_eq!(tls.identity().unwrap().as_str(), "spiffe://prod/billing");
}

#[test]
fn keeps_a_file_that_was_given_instead_of_a_directory() {
    let folder = CertificateDir::new();
    fs::write(folder.file("config"), "port = 7").unwrap();

    Tls::development(folder.file("config")).unwrap_err();
    assert_eq!(fs::read_to_string(folder.file("config")).unwrap(), "port = 7");
}

#[cfg(unix)]
#[test]
fn keeps_links() {
    let folder = CertificateDir::new();
    std::os::unix::fs::symlink("not-mounted", folder.file("tls.key")).unwrap();
    assert_refused(&folder, "tls.key");

    let target = CertificateDir::new();
    std::os::unix::fs::symlink(target.file(""), folder.file("link")).unwrap();
    Tls::development(folder.file("link")).unwrap();
    assert!(folder.file("link").is_symlink() && target.file("tls.crt").exists());
}
