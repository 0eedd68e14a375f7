//! Tests of file access and path confinement on real directories.

use std::os::unix::fs::symlink;

use tempfile::TempDir;

use super::*;

/// Creates a sandbox with a file, a directory, a volume and escaping symlinks, next to a secret.
fn sandbox() -> (TempDir, Files) {
    let folder = tempfile::tempdir().unwrap();
    let path_of = |path: &str| folder.path().join(path);
    fs::create_dir_all(path_of("box/deep")).unwrap();
    fs::create_dir_all(path_of("volumes/v1")).unwrap();
    fs::create_dir_all(path_of("box2")).unwrap();
    for (path, text) in [
        ("box/stdout", "hello world"),
        ("box/deep/a", "a"),
        ("volumes/v1/data", "kept"),
        ("secret", "secret"),
        ("box2/secret", "secret"),
    ] {
        fs::write(path_of(path), text).unwrap();
    }
    symlink(path_of("volumes/v1"), path_of("box/data")).unwrap();
    symlink(path_of("secret"), path_of("box/out")).unwrap();
    symlink("..", path_of("box/up")).unwrap();
    let link_targets = vec![path_of("volumes/v1")];
    let attachment = Attachment {
        name: "/sandbox".to_owned(),
        path: path_of("box"),
        link_targets,
        is_permitted: true,
    };
    let other = Attachment { name: "/other".to_owned(), is_permitted: false, ..attachment.clone() };
    (folder, Files { attachments: vec![attachment, other] })
}

fn read_text(files: &Files, path: &str) -> Result<String, FileError> {
    files.read(path, 0, None).map(|chunk| String::from_utf8(chunk.data).unwrap())
}

#[test]
fn ranged_reads() {
    let (_folder, files) = sandbox();
    let read = |offset, length| files.read("/sandbox/stdout", offset, length).unwrap();
    let chunk = |data: &str| FileChunk { size: 11, data: data.into() };
    assert_eq!(read(0, None), chunk("hello world"));
    assert_eq!(read(6, Some(3)), chunk("wor"));
    assert_eq!(read(11, None), chunk(""));
    assert_eq!(read(u64::MAX, Some(u64::MAX)), chunk(""));
    assert_eq!(
        read_text(&files, "/sandbox/data/data").unwrap(),
        "kept",
        "a linked volume is readable"
    );
    assert_eq!(files.open("/sandbox/deep/a").unwrap().1, 1);
}

#[test]
fn directory_listings() {
    let (_folder, files) = sandbox();
    let names = |path: &str| -> Vec<String> {
        files.list(path).unwrap().into_iter().map(|info| info.path).collect()
    };
    let expected = ["data", "deep", "out", "stdout", "up"].map(|name| format!("/sandbox/{name}"));
    assert_eq!(names("/sandbox"), expected);
    assert_eq!(names("/sandbox/deep/"), ["/sandbox/deep/a"]);
    assert_eq!(names("/sandbox/data"), ["/sandbox/data/data"]);
}

#[test]
fn paths_cannot_escape() {
    let (folder, files) = sandbox();
    for path in [
        "/sandbox/../secret",
        "/sandbox/deep/../../secret",
        "/sandbox/out",
        "/sandbox/up/secret",
        "/sandbox2/secret",
        "/sandbox//etc/passwd",
        "/etc/passwd",
        "/sandbox/\0",
        "",
        "/",
        folder.path().join("secret").to_str().unwrap(),
    ] {
        assert_eq!(read_text(&files, path), Err(FileError::NotFound), "{path}");
        assert!(files.list(path).is_err(), "{path}");
    }
    assert_eq!(files.list("/sandbox/up"), Err(FileError::NotFound));
    assert!(matches!(read_text(&files, "/sandbox"), Err(FileError::Invalid(_))));
    assert!(matches!(files.list("/sandbox/stdout"), Err(FileError::Invalid(_))));
}

#[test]
fn unauthorized_paths_are_forbidden() {
    let (_folder, files) = sandbox();
    for path in ["/other", "/other/stdout", "/other/nothing"] {
        assert_eq!(read_text(&files, path), Err(FileError::Forbidden), "{path}");
        assert_eq!(files.list(path), Err(FileError::Forbidden), "{path}");
    }
    let query_files =
        |endpoint, query| serve_query(&files, endpoint, &crate::form::parse(query).unwrap());
    let Ok(FileResponse::Value(paths)) = query_files(Endpoint::Debug, "") else {
        panic!("expected a JSON response")
    };
    let names: Vec<&String> = paths.as_object().unwrap().keys().collect();
    assert_eq!(names, ["/sandbox"]);
    let result = query_files(Endpoint::Download, "path=/other/stdout");
    assert_eq!(result.err(), Some(FileError::Forbidden));
}

/// Opening a FIFO would block, or unblock the process at its other end.
#[test]
fn only_files_and_folders_are_opened() {
    let (folder, files) = sandbox();
    let pipe = folder.path().join("box/pipe");
    let status = std::process::Command::new("mkfifo").arg(&pipe).status().unwrap();
    assert!(status.success());
    assert!(matches!(read_text(&files, "/sandbox/pipe"), Err(FileError::Invalid(_))));
    assert!(matches!(files.list("/sandbox/pipe"), Err(FileError::Invalid(_))));
    assert_eq!(files.list("/sandbox").unwrap().len(), 6);
}
