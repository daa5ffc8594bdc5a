//! The access log on a worker's side: formats lines and collects them in batches.

mod batch;
mod line;

pub use batch::{DropCounter, LogBatch, LogLines, LogWriter};
pub use line::LineWriter;
