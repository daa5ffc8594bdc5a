//! The parts of Envoy's script API that read or change a request. `lua/envoy.lua` makes objects of them.

mod body;
mod fields;
mod headers;
mod info;
mod messages;
mod routing;

pub(crate) use self::messages::{response_body, response_headers};
use crate::context::Functions;
use crate::source::unsupported::METHODS;

pub(crate) fn add(native: &Functions<'_>) -> mlua::Result<()> {
    native.table.raw_set("unsupported", native.lua.create_table_from(METHODS)?)?;

    headers::add(native)?;
    body::add(native)?;
    messages::add(native)?;
    routing::add(native)?;
    info::add(native)
}
