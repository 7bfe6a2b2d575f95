//! Builds the response to a request of the KV service: as one message, or in parts.

use std::vec::IntoIter;

use annulus_core::partition::keyspace::{ActionResult, Item, KeyRange, Outcome, PAGE_BYTES, Page};
use bytes::Bytes;

use crate::format::{Format, List, Message, size_of_field};
use crate::listing::{COPIES, Listing, Source, weight};
use crate::messages::{
    DeleteRangeResponse, Empty, KeyValue, PutResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse,
};
use crate::plan::{Kind, Operation, Shape};
use crate::status::Status;

/// The results of the operations that ran.
#[derive(Debug)]
pub struct Results {
    /// Each transaction is followed by its operations.
    steps: Vec<Step>,
    /// The listings that need further reads: the index of the step, and the first page.
    incomplete: Vec<(usize, Option<Page>)>,
    /// Memory of the items in the listings.
    kept: usize,
}

#[derive(Debug)]
enum Step {
    Txn { succeeded: bool, operations: usize },
    Keys { kind: Kind, revision: u64, listing: Listing },
}

/// The work of a range, a put or a delete. The numbers are 0 if it needs further pages, because [`Source::count`] gets them then.
#[derive(Debug, Clone, Copy)]
pub struct OperationWork<'a> {
    pub range: &'a KeyRange,
    pub is_write: bool,
    /// Number of visited keys.
    pub keys: u64,
    /// Size of the returned items as protobuf.
    pub bytes: usize,
}

/// A response that is encoded while the client receives it.
#[derive(Debug)]
pub struct Parts {
    format: Format,
    /// In reverse order.
    pieces: Vec<Piece>,
    kept: usize,
}

#[derive(Debug)]
enum Piece {
    Text(Vec<u8>),
    Items { list: List, listing: Box<Listing>, is_first: bool },
}

impl Results {
    /// Returns the memory that a response needs for the pages of an outcome.
    pub fn memory_bytes(outcome: &Outcome) -> usize {
        let pages = outcome.results.iter().flat_map(|result| &result.page);
        COPIES * pages.flat_map(|page| &page.items).map(weight).sum::<usize>()
    }

    /// Combines a request with its outcome.
    pub fn new(shape: Shape, outcome: Outcome) -> Result<Self, Status> {
        let steps = Vec::with_capacity(outcome.path.len() + outcome.results.len());
        let mut results = Self { steps, incomplete: Vec::new(), kept: 0 };
        let added = results.add(shape.0, &mut outcome.path.into_iter(), &mut outcome.results.into_iter());
        added.map(|()| results).ok_or(Status::UNEXPECTED_OUTPUT)
    }

    fn add(
        &mut self,
        operation: Operation,
        path: &mut IntoIter<bool>,
        results: &mut IntoIter<ActionResult>,
    ) -> Option<()> {
        match operation {
            Operation::Txn { then, otherwise } => {
                let succeeded = path.next()?;
                let branch = if succeeded { then } else { otherwise };
                self.steps.push(Step::Txn { succeeded, operations: branch.len() });
                branch.into_iter().try_for_each(|operation| self.add(operation, path, results))
            }
            Operation::Keys(kind, query) => {
                let ActionResult { revision, view, deleted, mut page } = results.next()?;
                if kind != Kind::Range && query.limit == 0 {
                    page = deleted.map(|count| Page { count, ..Page::default() });
                }
                let mut listing = Listing::new(query, view);
                if !listing.complete(&mut page) {
                    self.incomplete.push((self.steps.len(), page));
                }
                self.kept += listing.bytes;
                self.steps.push(Step::Keys { kind, revision, listing });
                Some(())
            }
        }
    }

    /// Whether the outcome had all items. Then neither [`Self::measure`] nor [`Self::load`] is needed.
    pub fn is_complete(&self) -> bool {
        self.incomplete.is_empty()
    }

    /// Returns the work of each operation that ran.
    pub fn work(&self) -> impl Iterator<Item = OperationWork<'_>> {
        self.steps.iter().filter_map(|step| {
            let Step::Keys { kind, listing, .. } = step else { return None };
            let (keys, bytes) = if listing.is_whole { (listing.count, listing.bytes) } else { (0, 0) };
            Some(OperationWork { range: listing.range(), is_write: *kind != Kind::Range, keys, bytes })
        })
    }

    /// Finds the counts and the sizes. Returns the size of all items as protobuf.
    pub async fn measure(&mut self, source: &mut impl Source) -> Result<usize, Status> {
        let mut sorted_bytes = 0;
        for (index, first) in &mut self.incomplete {
            let Step::Keys { listing, .. } = &mut self.steps[*index] else { continue };
            listing.measure(source, first.take(), &mut self.kept, &mut sorted_bytes).await?;
        }
        Ok(self.steps.iter().map(|step| if let Step::Keys { listing, .. } = step { listing.bytes } else { 0 }).sum())
    }

    /// Reads all items of measured results into memory.
    pub async fn load(&mut self, source: &mut impl Source) -> Result<(), Status> {
        for (index, _) in self.incomplete.drain(..) {
            let Step::Keys { listing, .. } = &mut self.steps[index] else { continue };
            listing.load(source, &mut self.kept).await?;
        }
        Ok(())
    }

    /// Returns the response for complete or loaded results.
    pub fn into_message(self, header: Option<ResponseHeader>) -> ResponseOp {
        assert!(self.is_complete(), "the results must be loaded first");
        message(&mut self.steps.into_iter(), header)
    }

    /// Encodes the response for complete or loaded results.
    pub fn into_bytes(self, format: Format, header: Option<ResponseHeader>) -> Bytes {
        format.single(content(&self.into_message(header)).0)
    }

    /// Returns the response for measured results.
    pub fn into_parts(self, format: Format, header: Option<ResponseHeader>) -> Result<Parts, Status> {
        let (mut pieces, mut prefix) = (Vec::new(), Vec::new());
        let (length, _) = add_pieces(format, &mut self.steps.into_iter(), header, &mut pieces);
        if format == Format::Grpc {
            format.start_streamed(&mut prefix, length)?;
        }
        pieces.reverse();
        pieces.push(Piece::Text(prefix));
        Ok(Parts { format, pieces, kept: self.kept })
    }
}

impl Step {
    /// Returns the response without nested ones. Inside a transaction, the caller has no `header`.
    fn response(&self, header: Option<ResponseHeader>, items: Vec<Item>) -> ResponseOp {
        let revision = if let Self::Keys { revision, .. } = self { revision.cast_signed() } else { 0 };
        let header = header.or(Some(ResponseHeader { revision, ..ResponseHeader::default() }));
        let (mut response, mut items) = (ResponseOp::default(), items.into_iter().map(KeyValue::from));
        match self {
            Self::Txn { succeeded, .. } => {
                response.response_txn = Some(TxnResponse { header, succeeded: *succeeded, responses: Vec::new() });
            }
            Self::Keys { kind: Kind::Range, listing, .. } => {
                let (more, count) = (listing.more, listing.count.cast_signed());
                response.response_range = Some(RangeResponse { header, kvs: items.collect(), more, count });
            }
            Self::Keys { kind: Kind::Put, .. } => {
                response.response_put = Some(PutResponse { header, prev_kv: items.next() })
            }
            Self::Keys { kind: Kind::Delete, listing, .. } => {
                let (deleted, prev_kvs) = (listing.count.cast_signed(), items.collect());
                response.response_delete_range = Some(DeleteRangeResponse { header, deleted, prev_kvs });
            }
        }
        response
    }
}

/// Returns the message in a response, its field there, and its own field for items.
fn content(response: &ResponseOp) -> (&dyn Message, List, List) {
    match response {
        ResponseOp { response_range: Some(range), .. } => {
            (range, List::of_one(1, "response_range"), List::repeated(2, "kvs"))
        }
        ResponseOp { response_put: Some(put), .. } => {
            (put, List::of_one(2, "response_put"), List::of_one(2, "prev_kv"))
        }
        ResponseOp { response_delete_range: Some(delete), .. } => {
            (delete, List::of_one(3, "response_delete_range"), List::repeated(3, "prev_kvs"))
        }
        ResponseOp { response_txn: Some(txn), .. } => {
            (txn, List::of_one(4, "response_txn"), List::repeated(3, "responses"))
        }
        _ => unreachable!("each step sets one field"),
    }
}

fn message(steps: &mut IntoIter<Step>, header: Option<ResponseHeader>) -> ResponseOp {
    let mut step = steps.next().expect("each operation has a step");
    let items = if let Step::Keys { listing, .. } = &mut step { listing.take_items() } else { Vec::new() };
    let mut response = step.response(header, items);
    if let (Step::Txn { operations, .. }, Some(txn)) = (step, &mut response.response_txn) {
        txn.responses = (0..operations).map(|_| message(steps, None)).collect();
    }
    response
}

fn text(write: impl FnOnce(&mut Vec<u8>)) -> Piece {
    let mut out = Vec::new();
    write(&mut out);
    Piece::Text(out)
}

/// Adds the pieces of the next response. Returns its size as protobuf, and its field in a [`ResponseOp`].
fn add_pieces(
    format: Format,
    steps: &mut IntoIter<Step>,
    header: Option<ResponseHeader>,
    pieces: &mut Vec<Piece>,
) -> (usize, List) {
    let step = steps.next().expect("each operation has a step");
    let response = step.response(header, Vec::new());
    let (others, field, list) = content(&response);
    let mut length = others.encoded_len();
    if matches!(step, Step::Txn { operations: 0, .. } | Step::Keys { listing: Listing { bytes: 0, .. }, .. }) {
        pieces.push(text(|out| others.write(format, out)));
        return (length, field);
    }
    pieces.push(text(|out| list.open(format, out, others)));
    match step {
        Step::Keys { listing, .. } => {
            length += listing.bytes;
            pieces.push(Piece::Items { list, listing: Box::new(listing), is_first: true });
        }
        Step::Txn { operations, .. } => {
            for index in 0..operations {
                let start = pieces.len();
                let (nested_length, nested) = add_pieces(format, steps, None, pieces);
                let opening = text(|out| {
                    list.start_item(format, out, size_of_field(nested_length), index == 0);
                    nested.open(format, out, &Empty {});
                    nested.start_item(format, out, nested_length, true);
                });
                pieces.insert(start, opening);
                pieces.push(text(|out| nested.close(format, out)));
                length += size_of_field(size_of_field(nested_length));
            }
        }
    }
    pieces.push(text(|out| list.close(format, out)));
    (length, field)
}

impl Parts {
    /// Returns the next part, or `None` at the end.
    pub async fn next(&mut self, source: &mut impl Source) -> Result<Option<Bytes>, Status> {
        let mut out = Vec::new();
        while out.len() < PAGE_BYTES / 8
            && let Some(piece) = self.pieces.pop()
        {
            match piece {
                Piece::Text(text) => out.extend(text),
                Piece::Items { list, mut listing, mut is_first } => {
                    let items = listing.next(source, self.kept).await?;
                    if items.is_empty() {
                        continue;
                    }
                    out.reserve(self.format.capacity(items.iter().map(weight).sum()));
                    for item in items {
                        list.item(self.format, &mut out, &KeyValue::from(item), std::mem::take(&mut is_first));
                    }
                    self.pieces.push(Piece::Items { list, listing, is_first });
                }
            }
        }
        Ok((!out.is_empty()).then(|| out.into()))
    }
}
