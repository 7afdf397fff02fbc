//! Counts the searches of a response as Google bills them.

/// Most queries that are compared with later ones.
const COMPARED_MAX: usize = 256;

/// The searches in `groundingMetadata`. Empty and repeated queries are free. A response that cites
/// Google Maps has made at least one search.
#[derive(Debug, Default)]
pub(crate) struct SearchCounter {
    /// The checksums of the queries so far.
    seen: Vec<u32>,
    /// The checksum of the query that is being read; `None` while it is empty.
    current: Option<u32>,
    queries: u64,
    cites_maps: bool,
}

impl SearchCounter {
    /// Reads the next bytes of a query.
    pub(crate) fn push_query(&mut self, part: &[u8], is_last: bool) {
        if !part.is_empty() {
            let mut checksum = crc32fast::Hasher::new_with_initial(self.current.unwrap_or(0));
            checksum.update(part);
            self.current = Some(checksum.finalize());
        }
        let query = self.current.take_if(|_| is_last);
        if let Some(query) = query.filter(|query| !self.seen.contains(query)) {
            self.queries += 1;
            if self.seen.len() < COMPARED_MAX {
                self.seen.push(query);
            }
        }
    }

    /// Notes a grounding chunk from Google Maps.
    pub(crate) fn cite_maps(&mut self) {
        self.cites_maps = true;
    }

    pub(crate) fn count(&self) -> u64 {
        self.queries.max(u64::from(self.cites_maps))
    }
}

/// Returns true if a field of this name shows a tool whose results are billed as input. Those of
/// Google Search and Maps are not.
pub(crate) fn has_billed_results(field: &[u8]) -> bool {
    matches!(
        field,
        b"urlContextMetadata" | b"codeExecutionResult" | b"retrievedContext"
    )
}
