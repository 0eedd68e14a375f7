//! Tests the decoders of a Mesos agent's files on a real sample.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost::Message as _;
use test_support::damage::{bounded, config, damaged};

use proto::convert::mesos_checkpoint::{resource_state, resources_info, slave_info};
use proto::convert::resource::to_wire;
use resources::format::wire::Format;
use resources::operation::conversion::apply_imported;
use resources::resource::Resource;
use resources::set::Resources;

macro_rules! sample {
    ($name:literal) => {
        include_bytes!(concat!("../../../tests/data/mesos-agent/work-dir/meta/", $name))
    };
}

const SLAVE: &[u8] = sample!("slaves/latest/slave.info");
const INFO: &[u8] = sample!("resources/resources.info");
const STATE: &[u8] = sample!("resources/resources_and_operations.state");

fn record(message: &[u8]) -> Vec<u8> {
    [&u32::try_from(message.len()).unwrap().to_le_bytes()[..], message].concat()
}

fn encode(resources: &[Resource], format: Format) -> Vec<u8> {
    resources.iter().flat_map(|it| record(&to_wire(it, format).encode_to_vec())).collect()
}

#[test]
fn truncation_is_detected_except_between_records() {
    let all = resource_state(STATE).unwrap();
    let prefixes = (0..=INFO.len()).filter_map(|length| resources_info(&INFO[..length]).ok());
    assert!(prefixes.eq((0..=6).map(|count| all[..count].to_vec())));
    assert!((0..STATE.len()).all(|length| resource_state(&STATE[..length]).is_err()));
    assert!((0..SLAVE.len()).all(|length| slave_info(&SLAVE[..length]).is_err()));
}

/// Returns a fixed seed for ordinary runs, and a random one for fuzzing.
fn seed() -> RngSeed {
    if std::env::var_os("FUZZ_CASES").is_some() { RngSeed::Random } else { RngSeed::Fixed(1) }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: seed(), ..config() })]

    /// Accepted resources round-trip, and never change the agent's capacity.
    #[test]
    fn damaged_files(bytes in damaged(vec![SLAVE.into(), INFO.into(), STATE.into()])) {
        let declared: Resources = slave_info(SLAVE).unwrap().resources.into_iter().collect();
        // A corrected length lets the damage reach the message.
        for file in [&bytes, &record(bytes.get(4..).unwrap_or_default())] {
            let lists = bounded(|| {
                let declared = slave_info(file).map(|info| info.resources);
                [resources_info(file), resource_state(file), declared]
            });
            for list in lists.iter().flatten() {
                prop_assert_eq!(&resources_info(&encode(list, Format::Post)).unwrap(), list);
                let Ok(total) = apply_imported(&declared, list) else { continue };
                for name in ["cpus", "mem", "disk"] {
                    prop_assert_eq!(total.scalar(name), declared.scalar(name));
                }
            }
        }
    }
}
