//! The options that describe a new target.

use clap::Args;
use evenkeel_types::{Labels, TargetName};

/// What a target is known by, besides its address.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct TargetIdentityArgs {
    /// A name to show beside the address
    #[arg(long, value_name = "NAME", value_parser = TargetName::new)]
    pub(crate) name: Option<TargetName>,
    /// A label that routes and filters can select it by; may be repeated
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = label)]
    pub(crate) labels: Vec<(String, String)>,
}

fn label(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write a name and a value, as in shard=a")?;
    Labels::check(name, value).map_err(|error| error.to_string())?;
    Ok((name.to_owned(), value.to_owned()))
}
