//! The bytes of a file as the body of a response.

use std::cell::RefCell;
use std::io::{Cursor, Read as _, Take};
use std::ops::Range;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use evenkeel_disk::{FileReader, SendFile, SharedFile};
use evenkeel_http1::Head;
use evenkeel_net::Stream;
use evenkeel_types::Reason;

use super::lookup::Opened;
use crate::body::endpoints::FrameSource;
use crate::body::filter::Frame;

/// The bytes of a file, which the requests of one worker share.
#[derive(Debug, Clone)]
pub(crate) enum Content {
    Small(Rc<[u8]>),
    Large(Rc<SharedFile>),
}

impl From<Opened> for Content {
    fn from(opened: Opened) -> Self {
        match opened {
            Opened::Small(bytes) => Self::Small(bytes.into()),
            Opened::Large(file) => Self::Large(Rc::new(file)),
        }
    }
}

impl Content {
    /// A body with this range of it.
    pub(crate) fn body(&self, range: Range<u64>) -> Box<dyn FrameSource> {
        Box::new(match self {
            Self::Small(bytes) => {
                let mut bytes = Cursor::new(Rc::clone(bytes));
                bytes.set_position(range.start);
                FileBody::Small(RefCell::new(bytes.take(range.end - range.start)))
            }
            Self::Large(file) => {
                FileBody::Large(RefCell::new(FileReader::new(Rc::clone(file), range)))
            }
        })
    }
}

#[derive(Debug)]
enum FileBody {
    Small(RefCell<Take<Cursor<Rc<[u8]>>>>),
    Large(RefCell<FileReader>),
}

impl FrameSource for FileBody {
    fn poll_frame<'f>(
        &self,
        cx: &mut Context<'_>,
        space: &'f mut [u8],
        _: &'f mut Head,
    ) -> Poll<Result<Frame<'f>, Reason>> {
        let read = match self {
            Self::Small(bytes) => bytes.borrow_mut().read(space),
            Self::Large(reader) => ready!(reader.borrow_mut().poll_read(cx, space)),
        };
        Poll::Ready(match read {
            Ok(0) => Ok(Frame::End),
            Ok(length) => Ok(Frame::Data(&space[..length])),
            Err(error) => {
                tracing::debug!("a file cannot be read: {error}");
                Err(Reason::FileFailed)
            }
        })
    }

    fn prepare_sending(&self) -> bool {
        matches!(self, Self::Large(reader) if reader.borrow_mut().prepare_sending())
    }

    fn send_to(&self, cx: &mut Context<'_>, to: &Stream, max_bytes: u64) -> SendFile {
        match self {
            Self::Small(_) => SendFile::Unavailable,
            Self::Large(reader) => reader.borrow_mut().send_to(cx, to, max_bytes),
        }
    }
}
