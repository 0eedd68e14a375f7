//! Mesos' flags that are parsed and have no effect. The help of each says so, and setting one logs
//! a warning at start.

use edge::flag_value;

use super::flags::duration;

/// An ignored flag, with its given and default values.
pub(super) struct Entry<'a> {
    pub(super) name: &'static str,
    pub(super) given: Option<&'a str>,
    pub(super) default: Option<&'static str>,
}

macro_rules! ignored_flags {
    (
        options {
            $($option:ident: $parser:ident $(= $option_default:literal)?, $option_why:literal;)*
        }
        switches { $($switch:ident = $switch_default:literal, $switch_why:literal;)* }
    ) => {
        /// Flags that are accepted but have no effect. `None` means that the flag is not set.
        #[derive(Debug, Clone, Default, clap::Args)]
        pub struct IgnoredFlags {
            $(#[doc = $option_why]
            #[arg(help = concat!("Ignored (accepted for Mesos): ", $option_why))]
            #[arg(long, value_name = "VALUE", value_parser = $parser)]
            pub $option: Option<String>,)*
            $(#[doc = $switch_why]
            #[arg(help = concat!("Ignored (accepted for Mesos): ", $switch_why))]
            #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
            #[arg(default_missing_value = "true", value_parser = switch)]
            pub $switch: Option<String>,)*
        }

        impl IgnoredFlags {
            /// Returns the warning for a flag that was set, given its name in `/flags`.
            #[must_use]
            pub fn warning(name: &str) -> String {
                let why = match name {
                    $(stringify!($option) => $option_why,)*
                    $(stringify!($switch) => $switch_why,)*
                    _ => "it has no effect",
                };
                format!("--{} is ignored: {why}", name.replace('_', "-"))
            }

            pub(super) fn entries(&self) -> Vec<Entry<'_>> {
                vec![
                    $(Entry {
                        name: stringify!($option),
                        given: self.$option.as_deref(),
                        default: ignored_flags!(@default $($option_default)?),
                    },)*
                    $(Entry {
                        name: stringify!($switch),
                        given: self.$switch.as_deref(),
                        default: Some($switch_default),
                    },)*
                ]
            }
        }
    };
    (@default) => { None };
    (@default $default:literal) => { Some($default) };
}

ignored_flags! {
    options {
        registry_fetch_timeout: duration_value = "1mins", "the Raft log replaces the registry";
        registry_store_timeout: duration_value = "20secs", "the Raft log replaces the registry";
        max_completed_frameworks: number = "50", "the last 50 are kept";
        max_completed_tasks_per_framework: number = "1000", "the last 1000 are kept";
        max_unreachable_tasks_per_framework: number = "1000", "all unreachable tasks are kept";
        rate_limits: json_or_file, "calls of frameworks are not rate-limited";
    }
    switches {
        publish_per_framework_metrics = "true", "metrics per framework are always published";
    }
}

fn switch(value: &str) -> Result<String, String> {
    match value {
        "true" | "false" => Ok(value.to_owned()),
        _ => Err("expected true or false".to_owned()),
    }
}

fn duration_value(value: &str) -> Result<String, String> {
    duration(value).map(|_| value.to_owned())
}

fn number(value: &str) -> Result<String, String> {
    match value.parse::<u64>() {
        Ok(_) => Ok(value.to_owned()),
        Err(_) => Err("expected a whole number".to_owned()),
    }
}

fn json_or_file(value: &str) -> Result<String, String> {
    let text = flag_value::content(value).map_err(|error| error.to_string())?;
    serde_json::from_str::<serde_json::Value>(&text)
        .map_err(|error| format!("expected JSON: {error}"))?;
    Ok(value.to_owned())
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command};

    use super::*;

    #[test]
    fn help_and_warning_of_each_flag_say_that_it_is_ignored() {
        let command = IgnoredFlags::augment_args(Command::new("master"));
        for flag in command.get_arguments() {
            let help = flag.get_help().unwrap().to_string();
            let reason = help.strip_prefix("Ignored (accepted for Mesos): ").unwrap();
            let expected = format!("--{} is ignored: {reason}", flag.get_long().unwrap());
            assert_eq!(IgnoredFlags::warning(flag.get_id().as_str()), expected);
        }
        assert_eq!(command.get_arguments().count(), 7);
    }
}
