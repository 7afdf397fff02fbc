//! What a usage record keeps about its prompt, so that a later cache miss can be explained.

/// Keyed digests of the parts of a prompt. Two digests are comparable only if their `secret` is the same.
///
/// The *head* is the messages before the model's last response, and the *tail* is the rest. So the head and the
/// tail of one turn are the previous head and the previous tail of the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PromptDigests {
    /// Identifies the key of the other digests.
    pub secret: u16,
    pub tools: u16,
    pub system: u16,
    pub head: u32,
    pub tail: u16,
    pub previous_head: u32,
    pub previous_tail: u16,
    pub head_messages: u16,
    pub messages: u16,
    pub has_tools: bool,
}

/// The circumstances of one request that decide whether a provider's cache serves its prompt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheFacts {
    /// `None` if the provider has stored the conversation, so that Tyr does not see the prompt.
    pub prompt: Option<PromptDigests>,
    /// A hash of the model, which is the same at all providers.
    pub model: u16,
    /// A hash of the provider, its endpoint and its credential, and of the key that selects a cache there.
    pub account: u16,
    /// For how long the provider keeps the prompt; 0 if this request has not changed that.
    pub lifetime_minutes: u16,
    /// How many nano-dollars less 1,000 tokens would have cost if the cache had served them.
    pub saving_per_thousand: u32,
    /// False if the prompt's tokens are an estimate.
    pub is_reported: bool,
    /// True if the provider caches only what a request marks, and reports what it has written.
    pub reports_writes: bool,
}

impl CacheFacts {
    /// Returns the stored form, which has 33 bytes. Later versions may only append to it.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let prompt = self.prompt.unwrap_or_default();
        let flags = u8::from(self.prompt.is_some())
            | u8::from(prompt.has_tools) << 1
            | u8::from(self.is_reported) << 2
            | u8::from(self.reports_writes) << 3;
        let long = [prompt.head, prompt.previous_head, self.saving_per_thousand];
        let short = [
            prompt.secret,
            prompt.tools,
            prompt.system,
            prompt.tail,
            prompt.previous_tail,
            prompt.head_messages,
            prompt.messages,
            self.model,
            self.account,
            self.lifetime_minutes,
        ];
        let (long, short) = (long.map(u32::to_be_bytes), short.map(u16::to_be_bytes));
        [&[flags], long.as_flattened(), short.as_flattened()].concat()
    }

    /// Reads the stored form; `None` if it is too short.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (flags, rest) = bytes.split_first()?;
        let (long, short) = rest.split_at_checked(12)?;
        let [head, previous_head, saving_per_thousand] =
            long.as_chunks().0.first_chunk()?.map(u32::from_be_bytes);
        let [
            secret,
            tools,
            system,
            tail,
            previous_tail,
            head_messages,
            messages,
            model,
            account,
            lifetime_minutes,
        ] = short.as_chunks().0.first_chunk()?.map(u16::from_be_bytes);
        let is_set = |bit: u8| flags >> bit & 1 == 1;
        Some(Self {
            prompt: is_set(0).then_some(PromptDigests {
                secret,
                tools,
                system,
                head,
                tail,
                previous_head,
                previous_tail,
                head_messages,
                messages,
                has_tools: is_set(1),
            }),
            model,
            account,
            lifetime_minutes,
            saving_per_thousand,
            is_reported: is_set(2),
            reports_writes: is_set(3),
        })
    }
}
