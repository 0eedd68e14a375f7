//! Tar archives: round trips, GNU tar and bsdtar as the other side, and bad archives.

use std::io;
use std::process::Command;

use proptest::collection::vec;
use proptest::prelude::*;
use resources::types::id::{Seq, VolumeId};
use resources::types::role::Role;
use tar::{EntryType, Header};

use super::super::import::ImportMarker;
use super::super::{Limits, Summary, estimate_tar_bytes, write_tar};
use super::*;
use crate::core::event::VolumeKey;

const LIMITS: Limits = Limits { bytes_max: 2 << 20, allows_external_links: false };
const GNU_FLAGS: [&str; 4] = ["--xattrs", "--xattrs-include=*", "--numeric-owner", "-pS"];

impl Fixture {
    fn export(&self) -> Vec<u8> {
        let mut archive = Vec::new();
        write_tar(&open(&self.source), &mut archive, || Ok(())).unwrap();
        archive
    }

    fn marker(&self) -> ImportMarker {
        let key = VolumeKey { role: Role::parse("r").unwrap(), id: VolumeId::parse("v").unwrap() };
        ImportMarker::of(self.folder.path(), &key, Seq(1))
    }

    fn import(&self, archive: &[u8]) -> io::Result<Summary> {
        self.marker().import(&open(&self.target), archive, LIMITS)
    }

    /// Imports a bad archive, checks that nothing has changed, and returns the error.
    fn refusal(&self, archive: &[u8]) -> String {
        let before = (describe(&self.source), describe(&self.target));
        let error = self.import(archive).unwrap_err();
        assert_eq!((describe(&self.source), describe(&self.target)), before, "{error}");
        assert!(!self.marker().exists());
        error.to_string()
    }

    fn gnu_tar(&self, arguments: &[&str]) -> Vec<u8> {
        let mut command = Command::new("tar");
        let output = command.current_dir(&self.folder).args(arguments).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }
}

/// Builds an archive of empty entries from their types, names and link targets.
fn crafted(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut archive = Vec::new();
    for (kind, name, target) in entries {
        let mut header = Header::new_ustar();
        header.set_entry_type(*kind);
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        header.set_mode(0o755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(0);
        header.set_cksum();
        archive.extend(header.as_bytes());
    }
    archive.extend([0; 1024]);
    archive
}

#[test]
fn export_and_import_give_an_identical_tree() {
    let fixture = Fixture::filled();
    let archive = fixture.export();
    let estimate = estimate_tar_bytes(&open(&fixture.source)).unwrap();
    assert!(estimate.abs_diff(archive.len() as u64) < 20_000, "{estimate} {}", archive.len());
    assert_eq!(fixture.import(&archive).unwrap().entries, 13);
    fixture.assert_identical();
    assert_eq!(fixture.import(&archive).unwrap_err().kind(), io::ErrorKind::DirectoryNotEmpty);
    fixture.assert_identical();
}

#[test]
fn gnu_tar_extracts_an_export() {
    let fixture = Fixture::filled();
    fs::write(fixture.folder.path().join("a.tar"), fixture.export()).unwrap();
    fixture.gnu_tar(&[&GNU_FLAGS[..], &["-xf", "a.tar", "-C", "target"]].concat());
    fixture.assert_identical();
}

#[test]
fn archives_of_gnu_tar_are_imported() {
    let fixture = Fixture::filled();
    let create = ["--format=posix", "-cf", "-", "-C", "source", "."];
    fixture.import(&fixture.gnu_tar(&[&GNU_FLAGS[..], &create].concat())).unwrap();
    fixture.assert_identical();

    // This format has neither nanoseconds nor extended attributes.
    let fixture = Fixture::filled();
    fixture.import(&fixture.gnu_tar(&["--format=gnu", "-Scf", "-", "-C", "source", "."])).unwrap();
    let contents = |root: &Path| {
        let entries = describe(root).into_iter();
        entries
            .map(|(path, it)| (path, it.split_once('}').unwrap().1.to_owned()))
            .collect::<Vec<_>>()
    };
    assert_eq!(contents(&fixture.source), contents(&fixture.target));
    fixture.gnu_tar(&["--format=gnu", "-Scf", "a.tar", "-C", "source", "."]);
    fixture.gnu_tar(&["--compare", "-f", "a.tar", "-C", "target"]);
}

#[test]
#[ignore = "system: needs bsdtar and zstd"]
fn every_format_and_compression_is_imported() {
    test_support::require::programs(&["bsdtar", "zstd"]);
    let gnu = "-Hv7 -Hustar -SHoldgnu -Vlabel -Hposix,-Vlabel -gsnapshot -Hposix,-gsnapshot \
               -SHposix,--sparse-version=0.0 -SHposix,--sparse-version=0.1 \
               -Hposix,--pax-option=vendor.note=x -z -J --zstd -Ipzstd";
    let bsd = "--format=v7 --format=gnutar --format=pax -z -j -J --zstd --lzma --lzip";
    for (tool, variants) in [("tar", gnu), ("bsdtar", bsd)] {
        for flags in variants.split(' ').map(|flags| flags.replace(',', " ")) {
            let fixture = Fixture::new();
            let archive = fixture.shell(&format!(
                "mkdir source/BZh; truncate -s 20K source/BZh/f; seq 999 >>source/BZh/f
                 truncate -s 40K source/BZh/f; {tool} {flags} -cf - -C source BZh"
            ));
            fixture.import(&archive).unwrap_or_else(|error| panic!("{tool} {flags}: {error}"));
            fixture.shell("diff -r source target");
        }
    }
}

#[test]
#[ignore = "system: needs bsdtar and zstd"]
fn a_damaged_compressed_archive_is_refused() {
    test_support::require::programs(&["bsdtar", "zstd"]);
    let fixture = Fixture::new();
    fs::write(fixture.source.join("file"), noise(300_000)).unwrap();
    for flag in ["-z", "-J", "--zstd"] {
        let mut archive = fixture.gnu_tar(&[flag, "-cf", "-", "-C", "source", "."]);
        let error = fixture.refusal(&archive[..archive.len() - 2]);
        assert!(error.ends_with("stream is truncated"), "{flag}: {error}");
        archive[200_000] ^= 1;
        let error = fixture.refusal(&archive);
        assert!(error.contains("cannot decode"), "{flag}: {error}");
    }
}

#[test]
fn an_incremental_archive_that_omits_files_is_refused() {
    let fixture = Fixture::new();
    // A second run of tar would mark the file as unchanged only once the clock has advanced.
    let archive = fixture.shell("touch source/old; tar -Gcf - -C source . | sed s/Yold/Nold/");
    assert!(fixture.refusal(&archive).contains("omits files"));
}

/// Returns a fixture with ACLs, and long names that are not UTF-8.
fn with_acls_and_latin1() -> Fixture {
    let fixture = Fixture::new();
    let name = |last: u8| PathBuf::from(OsStr::from_bytes(&[&[0xe9; 120][..], &[last]].concat()));
    let path = |last| fixture.source.join(name(last));
    fs::create_dir(path(b'd')).unwrap();
    fs::write(path(b'f'), "text").unwrap();
    symlink(name(b'f'), fixture.source.join("link")).unwrap();
    File::create(path(b's')).unwrap().write_all_at(b"end", 1 << 20).unwrap();
    // user::rwx, user:root:rw-, group::r--, group:54321:r-x, mask::rwx, other::---
    let rules = [(1, 7, !0), (2, 6, 0), (4, 4, !0), (8, 5, 54_321), (16, 7, !0), (32, 0, !0)];
    let rules = rules.map(|(tag, bits, id)| [[tag, 0, bits, 0], u32::to_le_bytes(id)].concat());
    let acl = [vec![2, 0, 0, 0], rules.concat()].concat();
    set_xattr(&path(b'f'), "system.posix_acl_access", &acl);
    set_xattr(&path(b'd'), "system.posix_acl_default", &acl);
    fixture
}

#[test]
#[ignore = "system: needs bsdtar and zstd"]
fn bsdtar_extracts_an_export() {
    test_support::require::programs(&["bsdtar", "zstd"]);
    let fixture = with_acls_and_latin1();
    fs::write(fixture.folder.path().join("a.tar"), fixture.export()).unwrap();
    fixture.shell("bsdtar -xpf a.tar -C target; touch -r source target");
    fixture.assert_identical();
}

#[test]
#[ignore = "system: needs bsdtar and zstd"]
fn encoded_attributes_and_acls_in_text_are_imported() {
    test_support::require::programs(&["bsdtar", "zstd"]);
    for header in ["ALL", "SCHILY", "LIBARCHIVE"] {
        let fixture = with_acls_and_latin1();
        set_xattr(&fixture.source, "user.é a=%41", b"\0\n");
        let create =
            format!("bsdtar --format=pax --options xattrheader={header} -cf - -C source .");
        fixture.import(&fixture.shell(&create)).unwrap();
        fixture.assert_identical();
    }
    let fixture = with_acls_and_latin1();
    fixture.import(&fixture.shell("tar --acls -Scf - -C source .")).unwrap();
    fixture.assert_identical();
}

#[test]
fn attributes_of_macos_are_counted_and_left_out() {
    let fixture = Fixture::new();
    let options = "SCHILY.xattr.com.apple.quarantine:=1,SCHILY.xattr.user.kept:=2";
    let create = format!("touch source/f; tar -Hposix --pax-option={options} -cf - -C source f");
    assert_eq!(fixture.import(&fixture.shell(&create)).unwrap().skipped_attributes, 1);
    assert_eq!(xattrs(&fixture.target.join("f")), [("user.kept".into(), b"2".into())].into());
}

#[test]
fn an_import_succeeds_exactly_if_its_disk_space_fits() {
    let makers: [fn(&Path); 5] = [
        |path| fs::write(path, "x").unwrap(),
        |path| fs::write(path, [1; 4_097]).unwrap(),
        |path| fs::create_dir_all(path.join("a/b")).unwrap(),
        |path| symlink("t".repeat(200), path).unwrap(),
        |path| {
            fs::write(path, "").unwrap();
            set_xattr(path, "user.large", &[1; 900]);
        },
    ];
    for make in makers {
        let fixture = Fixture::new();
        fs::write(fixture.source.join("data"), noise(4_100)).unwrap();
        (0..3).for_each(|index| make(&fixture.source.join(index.to_string())));
        let needed = crate::storage::usage::walk(&fixture.source).bytes;
        let import = |bytes_max| {
            let limits = Limits { bytes_max, ..LIMITS };
            fixture.marker().import(&open(&fixture.target), &fixture.export()[..], limits)
        };
        assert_eq!(import(needed - 1).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        import(needed).unwrap();
    }
}

#[test]
fn the_stamp_of_a_volume_is_neither_exported_nor_replaced() {
    let fixture = Fixture::new();
    set_xattr(&fixture.source, "user.holdfast.made", b"source");
    set_xattr(&fixture.target, "user.holdfast.made", b"target");
    assert!(!fixture.export().windows(8).any(|window| window == b"holdfast"));
    fixture.import(&fixture.gnu_tar(&["--xattrs", "-cf", "-", "-C", "source", "."])).unwrap();
    assert_eq!(xattrs(&fixture.target)["user.holdfast.made"], b"target");
}

#[test]
fn an_archive_that_is_cut_anywhere_is_refused() {
    let fixture = Fixture::new();
    fs::write(fixture.source.join("file"), noise(600)).unwrap();
    let archive = fixture.export();
    for length in (512..archive.len()).step_by(512).chain([700, 2_600, archive.len() - 1]) {
        let error = fixture.refusal(&archive[..length]);
        assert!(error.ends_with("the archive is truncated"), "{length}: {error}");
    }
    assert!(fixture.refusal(&archive.repeat(2)).contains("concatenated"));
    assert_eq!(fixture.refusal(b""), "the archive is empty");
    assert!(fixture.refusal(b"\x1f\x8b\x08").contains("gzip stream is truncated"));
    assert!(fixture.refusal(b"\x04\x22\x4d\x18").contains("lz4 -dc"));
}

#[test]
fn paths_and_links_that_lead_outside_are_refused() {
    use EntryType::{Directory, Link, Regular, Symlink};
    let fixture = Fixture::new();
    fs::write(fixture.source.join("secret"), "outside the target").unwrap();
    let absolute = fixture.source.join("new");
    let cases: [(&[_], _); 10] = [
        (&[(Regular, "../source/new", "")], "contains '..'"),
        (&[(Directory, "a/../../source/new", "")], "contains '..'"),
        (&[(Regular, absolute.to_str().unwrap(), "")], "is absolute"),
        (&[(Link, "a", "../source/secret")], "contains '..'"),
        (&[(Symlink, "a", "../source")], "can point outside"),
        (&[(Symlink, "a", absolute.to_str().unwrap())], "can point outside"),
        (&[(Symlink, "a", "."), (Symlink, "b", "a/..")], "can point outside"),
        (&[(Symlink, "d/a", "../source"), (Link, "b", "d/a")], "can point outside"),
        (&[(Directory, "d", ""), (Symlink, "a", "d"), (Regular, "a/f", "")], "is a link"),
        (&[(Symlink, ".", "a")], "the root must be a directory"),
    ];
    for (entries, expected) in cases {
        let error = fixture.refusal(&crafted(&[&[(Regular, "first", "")], entries].concat()));
        assert!(error.contains(expected), "{entries:?}: {error}");
    }
}

#[test]
fn an_allowed_external_link_is_never_followed() {
    use EntryType::{Directory, Link, Regular, Symlink};
    let fixture = Fixture::new();
    fs::write(fixture.source.join("secret"), "outside the target").unwrap();
    let before = describe(&fixture.source);
    let import = |second| {
        let archive = crafted(&[(Symlink, "a", "../source"), second]);
        let limits = Limits { allows_external_links: true, ..LIMITS };
        fixture.marker().import(&open(&fixture.target), &archive[..], limits)
    };
    import((Regular, "a/secret", "")).unwrap_err();
    import((Link, "b", "a/secret")).unwrap_err();
    import((Directory, "a", "")).unwrap();
    assert!(!fixture.target.join("a").is_symlink());
    assert_eq!(describe(&fixture.source), before);
}

#[test]
fn data_and_entries_count_towards_the_size_but_holes_do_not() {
    let fixture = Fixture::new();
    let many = vec![(EntryType::Directory, ".", ""); 8_193];
    assert!(fixture.refusal(&crafted(&many)).contains("the volume has 2 MiB"));
    fs::write(fixture.source.join("file"), noise(3 << 20)).unwrap();
    assert!(
        fixture.refusal(&fixture.export()).contains("at least 4 MiB, but the volume has 2 MiB")
    );
    File::create(fixture.source.join("file")).unwrap().set_len(1 << 40).unwrap();
    assert_eq!(fixture.import(&fixture.export()).unwrap().bytes, 0);
    assert_eq!(fs::metadata(fixture.target.join("file")).unwrap().len(), 1 << 40);
}

#[test]
fn an_import_that_is_killed_can_be_rolled_back() {
    for kill_at in 1..=2 {
        let fixture = Fixture::filled();
        let (archive, before) = (fixture.export(), describe(&fixture.target));
        let import = || fixture.import(&archive);
        let result = crate::storage::failpoint::run(kill_at, &mut [].into(), || {}, import);
        assert!(result.is_none() && fixture.marker().exists());
        fixture.marker().roll_back(&open(&fixture.target)).unwrap();
        assert_eq!(describe(&fixture.target), before);
        assert!(!fixture.marker().exists());
    }
}

#[test]
fn an_export_whose_final_check_fails_is_truncated() {
    let (fixture, mut archive) = (Fixture::filled(), Vec::new());
    write_tar(&open(&fixture.source), &mut archive, || Err(io::Error::other("thawed")))
        .unwrap_err();
    assert!(fixture.refusal(&archive).ends_with("truncated"));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    /// Header checksums are repaired, so that the damage reaches the fields behind them.
    #[test]
    fn a_damaged_archive_is_imported_or_rolled_back(
        damage in vec((0..14_usize, 0..160_usize, any::<u8>()), 1..4),
    ) {
        let fixture = Fixture::new();
        File::create(fixture.source.join("a")).unwrap().set_len(9_000).unwrap();
        symlink("a", fixture.source.join("b")).unwrap();
        let mut archive = fixture.export();
        for (block, offset, byte) in damage {
            let Some(block) = archive.chunks_mut(512).nth(block) else { continue };
            block[offset] = byte;
            let mut header = Header::from_byte_slice(block).clone();
            if header.as_ustar().is_some() {
                header.set_cksum();
                block.copy_from_slice(header.as_bytes());
            }
        }
        let before = describe(&fixture.target);
        if fixture.import(&archive).is_err() {
            prop_assert_eq!(describe(&fixture.target), before);
        }
        prop_assert!(!fixture.marker().exists());
    }
}
