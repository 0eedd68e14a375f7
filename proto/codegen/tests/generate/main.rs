//! Compiles every `.proto` under `proto/` without a protoc binary. Also generates the field tables
//! that drive the JSON codec, the request limits and the check of required fields.
//!
//! The output is committed in `proto/generated/`, so that a first build needs no protobuf compiler.
//! `HOLDFAST_RECORD=1 cargo test -p holdfast-proto-codegen` rewrites it. This crate does not depend
//! on `proto`, so that works while `proto` does not compile.

mod tables;

use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use protox::prost_reflect::DescriptorPool;
use protox::prost_reflect::prost_types::field_descriptor_proto::Type;
use tonic_prost_build::FileDescriptorSet;

const PROTO_DIR: &str = "../proto";
const GENERATED_DIR: &str = "../generated";
const OPERATOR_FILE: &str = "holdfast/operator.proto";
/// Rarely used, large fields that are boxed.
const BOXED_FIELDS: [&str; 12] = [
    ".mesos.v1.Resource.disk",
    ".mesos.v1.Volume.image",
    ".mesos.v1.ContainerInfo.docker",
    ".mesos.v1.ContainerInfo.MesosInfo.image",
    ".mesos.v1.Offer.Operation.grow_volume",
    ".mesos.v1.Offer.Operation.shrink_volume",
    ".mesos.v1.master.Call.grow_volume",
    ".mesos.v1.master.Call.shrink_volume",
    ".mesos.v1.master.Call.explain",
    ".mesos.v1.master.Call.safeguard_volumes",
    ".mesos.v1.master.Call.guard_role",
    ".mesos.v1.master.Call.renew_reservations",
];

#[test]
fn the_generated_code_is_current() {
    let folder = tempfile::tempdir().unwrap();
    generate(folder.path()).unwrap();
    let (expected, committed) = (read_all(folder.path()).unwrap(), Path::new(GENERATED_DIR));
    if env::var_os("HOLDFAST_RECORD").is_some() {
        fs::remove_dir_all(committed).unwrap();
        fs::create_dir(committed).unwrap();
        for (name, text) in &expected {
            fs::write(committed.join(name), text).unwrap();
        }
    }
    assert!(
        read_all(committed).unwrap() == expected,
        "proto/generated/ is outdated. Run: HOLDFAST_RECORD=1 cargo test -p holdfast-proto-codegen"
    );
}

fn read_all(folder: &Path) -> io::Result<BTreeMap<OsString, Vec<u8>>> {
    let read = |entry: fs::DirEntry| Ok((entry.file_name(), fs::read(entry.path())?));
    fs::read_dir(folder)?.map(|entry| read(entry?)).collect()
}

fn generate(out_dir: &Path) -> Result<(), Box<dyn Error>> {
    let mut files = Vec::new();
    collect(Path::new(PROTO_DIR), &mut files)?;
    files.sort();
    let descriptors = with_undecoded_operations(protox::compile(&files, [PROTO_DIR])?);

    let mut reflected = protox::Compiler::new([PROTO_DIR])?;
    reflected.include_imports(true).open_file(OPERATOR_FILE)?;
    fs::write(out_dir.join("operator.binpb"), reflected.encode_file_descriptor_set())?;

    let pool = DescriptorPool::from_file_descriptor_set(descriptors.clone())?;
    fs::write(out_dir.join("tables.rs"), tables::print(&pool, &BOXED_FIELDS))?;

    let mut config = prost_build::Config::new();
    // Inline, these would enlarge every call and every resource.
    for field in BOXED_FIELDS {
        config.boxed(field);
    }
    config.bytes(["."]).btree_map(["."]).enable_type_names().include_file("packages.rs");
    tonic_prost_build::configure()
        .out_dir(out_dir)
        .codec_path("crate::codec::SmallBuffers")
        .compile_fds_with_config(without_deprecations(descriptors), config)?;
    Ok(())
}

/// All `.proto` files below `folder`.
fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    Ok(())
}

/// Declares the Mesos operations of the operator stream as bytes. The master decodes each by
/// itself, so that a missing required field is not read as zero, and fails only its own call.
fn with_undecoded_operations(mut descriptors: FileDescriptorSet) -> FileDescriptorSet {
    let files = descriptors.file.iter_mut().filter(|file| file.name() == OPERATOR_FILE);
    for field in files.flat_map(|it| &mut it.message_type).flat_map(|it| &mut it.field) {
        if field.type_name() == ".mesos.v1.Offer.Operation" {
            field.set_type(Type::Bytes);
            field.type_name = None;
        }
    }
    descriptors
}

/// Removes the deprecation marks after the tables have used them. In Rust they would only cause
/// warnings in code that must serve old clients.
fn without_deprecations(mut descriptors: FileDescriptorSet) -> FileDescriptorSet {
    for file in &mut descriptors.file {
        let mut messages: Vec<_> = file.message_type.iter_mut().collect();
        while let Some(message) = messages.pop() {
            for field in &mut message.field {
                if let Some(options) = &mut field.options {
                    options.deprecated = None;
                }
            }
            for value in message.enum_type.iter_mut().flat_map(|e| &mut e.value) {
                value.options = None;
            }
            messages.extend(&mut message.nested_type);
        }
    }
    descriptors
}
