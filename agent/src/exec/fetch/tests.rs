//! Tests plans, archives and the cache. `tests/cluster/containers/fetcher.rs` tests downloads.

use std::io::Write as _;
use std::os::unix::fs::{FileExt as _, symlink};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use flate2::Compression;
use flate2::write::GzEncoder;
use proptest::prelude::*;
use proto::mesos::v1::command_info::Uri;
use rustix::fs::XattrFlags;
use tar::EntryType;
use tempfile::TempDir;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::cache::Cache;
use super::*;
use crate::config::fetcher::FetcherConfig;

fn config() -> FetcherConfig {
    FetcherConfig { max_size: 1 << 20, ..FetcherConfig::default() }
}

fn uri(value: &str, output_file: Option<&str>) -> Uri {
    Uri { value: value.to_owned(), output_file: output_file.map(str::to_owned), ..Uri::default() }
}

/// A sandbox, next to a file `outside/victim` that no archive may change.
struct Scene(TempDir);

impl Scene {
    fn new() -> Self {
        let scene = Self(tempfile::tempdir().unwrap());
        ["sandbox", "outside"].iter().for_each(|name| fs::create_dir(scene.path(name)).unwrap());
        fs::write(scene.path("outside/victim"), "intact").unwrap();
        scene
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn names(&self, directory: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(directory)).unwrap();
        let mut names: Vec<_> =
            entries.map(|it| it.unwrap().file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }

    fn fetch(&self, name: &str, bytes: &[u8], output_file: Option<&str>) -> Result<(), String> {
        fs::write(self.path(name), bytes).unwrap();
        let plan = plan(&uri(self.path(name).to_str().unwrap(), output_file), &config())?;
        let fetched = fetch(&plan, &self.path("sandbox"), &User::Agent, &Cancel::default());
        assert_eq!(self.names("outside"), ["victim"]);
        assert_eq!(fs::read_to_string(self.path("outside/victim")).unwrap(), "intact");
        fetched
    }
}

/// Builds a tar archive without validating names. The text is a file's content or a link's target.
fn tar(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (kind, name, text) in entries {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        let is_link = kind.is_symlink() || kind.is_hard_link();
        if is_link {
            header.set_link_name_literal(text).unwrap();
        }
        let content = if is_link { "" } else { text };
        header.set_entry_type(*kind);
        header.set_mode(0o4755);
        header.set_device_major(1).and(header.set_device_minor(3)).unwrap();
        header.set_size(content.len() as u64);
        header.set_cksum();
        builder.append(&header, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn zip(entries: &[(&str, &str)]) -> Vec<u8> {
    let mut writer = ZipWriter::new(io::Cursor::new(Vec::new()));
    for (name, content) in entries {
        writer.start_file(name, SimpleFileOptions::default().unix_permissions(0o755)).unwrap();
        writer.write_all(content.as_bytes()).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

#[test]
fn a_uri_gives_a_source_and_a_name() {
    let config = FetcherConfig { frameworks_home: Some("/home".into()), ..config() };
    let cases = [
        ("file:///a/b.tgz", None, "/a/b.tgz", "b.tgz"),
        ("file://localhost/a", Some("bin/b"), "/a", "bin/b"),
        ("http://h/é {1}.txt#a/b", None, "http://h/%C3%A9%20%7B1%7D.txt#a/b", "é {1}.txt"),
        ("http://h/a%2Fb%20c", None, "http://h/a%2Fb%20c", "a%2Fb%20c"),
        ("a/b", None, "/home/a/b", "b"),
        ("HTTPS://h/a.zip?key=1/2", None, "https://h/a.zip?key=1/2", "a.zip"),
    ];
    for (value, output_file, source, name) in cases {
        let plan = plan(&uri(value, output_file), &config).unwrap();
        assert_eq!((plan.source.as_str(), plan.name.as_str()), (source, name));
    }
}

#[test]
fn a_bad_uri_is_refused_without_showing_its_secrets() {
    let cases = [
        ("hdfs://h/x", None, "the scheme 'hdfs' is not supported"),
        ("x", None, "--frameworks-home"),
        ("file://x", None, "absolute path"),
        ("/", None, "names no file"),
        ("http://me:31337@h/?key=31337", None, "cannot fetch http://h/: it names no file"),
        ("/a", Some("../b"), "inside the sandbox"),
        ("/a", Some("/b"), "inside the sandbox"),
        ("/a", Some("b/"), "inside the sandbox"),
    ];
    for (value, output_file, expected) in cases {
        let error = plan(&uri(value, output_file), &config()).unwrap_err();
        assert!(error.contains(expected) && !error.contains("31337"), "{error}");
    }
}

#[test]
#[ignore = "system: needs xz"]
fn every_format_is_extracted_into_the_sandbox() {
    let plain = tar(&[(EntryType::Regular, "./app/run", "text")]);
    let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    bzip2.write_all(&plain).unwrap();
    let scratch = tempfile::NamedTempFile::new().unwrap();
    fs::write(&scratch, &plain).unwrap();
    let xz = Command::new("xz").arg("-c").arg(scratch.path()).output().unwrap().stdout;
    let cases = [
        ("a.tar", plain.clone()),
        ("unterminated.tar", plain[..1_024].to_vec()),
        ("signed.tar", [&plain[..], b"signature"].concat()),
        ("a.tgz", gzip(&plain)),
        ("padded.tar.gz", [gzip(&plain[..100]), gzip(&plain[100..]), vec![0; 500]].concat()),
        ("uncompressed.tar.gz", plain.clone()),
        ("a.tbz2", bzip2.finish().unwrap()),
        ("a.tar.xz", xz),
        ("a.zip", zip(&[("app/run", "text")])),
        ("windows.zip", zip(&[("app\\run", "text")])),
    ];
    for (name, bytes) in cases {
        let scene = Scene::new();
        scene.fetch(name, &bytes, Some(&format!("downloads/{name}"))).unwrap();
        let run = scene.path("sandbox/app/run");
        assert_eq!(fs::read_to_string(&run).unwrap(), "text", "{name}");
        assert_eq!(fs::metadata(run).unwrap().mode() & 0o7777, 0o755, "{name}");
        assert_eq!(scene.names("sandbox/downloads"), [name]);
    }
}

#[test]
fn labels_listings_long_names_and_holes_of_gnu_tar_are_extracted() {
    let name = "n".repeat(120);
    for flags in ["-V label", "-G", "--xattrs", "-Hposix --sparse-version=0.0"] {
        let scene = Scene::new();
        let source = scene.path("source").join(&name);
        fs::create_dir(scene.path("source")).unwrap();
        let file = File::create(&source).unwrap();
        file.write_all_at(b"data", 1 << 20).unwrap();
        file.set_len(2 << 20).unwrap();
        rustix::fs::fsetxattr(&file, "user.lines", b"1\n\n2", XattrFlags::empty()).unwrap();
        let mut tar = Command::new("tar");
        tar.current_dir(scene.path("source")).args(flags.split(' ')).args(["-Scf", "-", "."]);
        scene.fetch("a.tar", &tar.output().unwrap().stdout, None).unwrap();
        assert_eq!(scene.names("sandbox"), ["a.tar", &name], "{flags}");
        assert!(fs::read(scene.path("sandbox").join(&name)).unwrap() == fs::read(source).unwrap());
    }
}

#[test]
fn a_redirect_has_the_password_only_at_the_first_origin() {
    let first = reqwest::Url::parse("https://me:p%40ss@a/0?key=1").unwrap();
    let hops = [
        ("é", "https://me:p%40ss@a/%C3%A9"),
        ("//b/1", "https://b/1"),
        ("/2", "https://b/2"),
        ("https://a:443/3?x", "https://me:p%40ss@a/3?x"),
        ("http://a:443/4", "http://a:443/4"),
        ("https://a:444/5", "https://a:444/5"),
        ("https://you:own@a/6", "https://you:own@a/6"),
    ];
    let mut url = first.clone();
    for (location, expected) in hops {
        url = download::redirect_target(&first, &url, location.as_bytes()).unwrap();
        assert_eq!(url.as_str(), expected);
    }
    let error = download::redirect_target(&first, &url, b"file:///a").unwrap_err();
    assert_eq!(error.to_string(), "a redirect to 'file' is not supported");
}

#[test]
fn links_inside_the_sandbox_work_and_links_to_files_are_replaced() {
    let scene = Scene::new();
    let archive = tar(&[
        (EntryType::Directory, "usr/lib/", ""),
        (EntryType::Symlink, "lib", "usr/lib"),
        (EntryType::Regular, "lib/a", "a"),
        (EntryType::Link, "b", "usr/lib/a"),
        (EntryType::Symlink, "c", "../outside/victim"),
        (EntryType::Regular, "c", "c"),
        (EntryType::Regular, "/d", "d"),
    ]);
    scene.fetch("a.tar", &archive, None).unwrap();
    let read = |name| fs::read_to_string(scene.path("sandbox").join(name)).unwrap();
    assert_eq!(["usr/lib/a", "b", "c", "d"].map(read), ["a", "a", "c", "d"]);
}

#[test]
fn a_bad_archive_fails_with_the_cause_and_leaves_nothing() {
    use EntryType::{Char, GNULongName, Link, Regular, Symlink};
    let large = "0".repeat(600_000);
    let (good, link) = ((Regular, "dir/good", "x"), (Symlink, "link", "../outside"));
    let mut wrong_checksum = gzip(&tar(&[good]));
    *wrong_checksum.iter_mut().nth_back(6).unwrap() ^= 1;
    let cases = [
        ("a.tar", tar(&[good, (Regular, "../outside/new", "x")]), "could leave the sandbox"),
        ("a.tar", tar(&[good, link, (Regular, "link/victim", "x")]), "inside the sandbox"),
        ("a.tar", tar(&[link, (Link, "hard", "link/victim")]), "inside the sandbox"),
        ("a.tar", tar(&[(Link, "hard", "../outside/victim")]), "could leave the sandbox"),
        ("a.tar", tar(&[(Char, "null", "")]), "entry 'null': a device"),
        ("a.zip", zip(&[("good", "x"), ("../outside/new", "x")]), "could leave the sandbox"),
        ("a.tgz", gzip(&tar(&[(Regular, "a", &large), (Regular, "b", &large)])), "limit of 1 MiB"),
        ("a.zip", zip(&[("a", &large), ("b", &large)]), "limit of 1 MiB"),
        ("a.gz", gzip(large.repeat(2).as_bytes()), "limit of 1 MiB (--fetcher-max-size)"),
        ("a.tgz", gzip(&tar(&[(GNULongName, "n", &large.repeat(2)), good])), "limit is 1 MiB"),
        ("a.tar", tar(&[(Regular, "a", &large)])[..9_000].to_vec(), "truncated"),
        ("a.tgz", wrong_checksum, "checksum"),
        ("a.tgz", "<html>".repeat(200).into_bytes(), "not a tar archive"),
        ("a.zip", Vec::new(), "empty"),
    ];
    for (name, bytes, expected) in cases {
        let scene = Scene::new();
        let error = scene.fetch(name, &bytes, None).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
        assert_eq!(scene.names("sandbox"), [name], "{error}");
    }
}

#[test]
fn output_file_is_not_written_through_a_link_of_an_earlier_archive() {
    let scene = Scene::new();
    symlink("../outside", scene.path("sandbox/link")).unwrap();
    let error = scene.fetch("file", b"x", Some("link/victim")).unwrap_err();
    assert!(error.contains("inside the sandbox"), "{error}");
}

#[test]
fn the_cache_evicts_the_least_recently_used_file_and_keeps_no_failure() {
    let scene = Scene::new();
    let cache = Cache { directory: scene.path("cache"), size: 10_000 };
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| name.repeat(64));
    let get = |key: &str, size: usize| {
        let fill = |file: &mut File| file.write_all(&vec![b'x'; size]);
        io::read_to_string(cache.open_or_fill(key, &Cancel::default(), fill).unwrap())
            .unwrap()
            .len()
    };
    assert_eq!([get(&a, 5_000), get(&b, 5_000)], [5_000, 5_000]);
    for (key, seconds) in [(&a, 1), (&b, 2)] {
        let time = UNIX_EPOCH + Duration::from_secs(seconds);
        File::open(cache.directory.join(key)).unwrap().set_modified(time).unwrap();
    }
    fs::write(cache.directory.join(format!("{d}.part")), "left by a crash").unwrap();
    assert_eq!([get(&a, 1), get(&c, 5_000)], [5_000, 5_000]);
    assert_eq!(get(&b, 20_000), 20_000, "a file that is too large bypasses the cache");
    let failed = cache.open_or_fill(&b, &Cancel::default(), |_| Err(io::Error::other("broken")));
    assert_eq!(failed.unwrap_err().to_string(), "broken");
    assert_eq!(scene.names("cache"), [a, c]);
}

proptest! {
    #[test]
    fn no_sequence_of_entries_changes_a_file_outside(
        entries in prop::collection::vec(
            (0..4_usize, "[ab](/[ab]|/victim){0,2}", r"(\.\./|[ab]/){0,3}(outside|victim|a|\.)"),
            1..8,
        ),
    ) {
        let kinds = [EntryType::Regular, EntryType::Directory, EntryType::Symlink, EntryType::Link];
        let entries = entries.iter().map(|(kind, name, text)| (kinds[*kind], &**name, &**text));
        let scene = Scene::new();
        if scene.fetch("a.tar", &tar(&entries.collect::<Vec<_>>()), None).is_err() {
            prop_assert_eq!(scene.names("sandbox"), ["a.tar"]);
        }
        prop_assert_eq!(scene.names(""), ["a.tar", "outside", "sandbox"]);
    }
}
