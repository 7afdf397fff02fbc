//! What a model can do, as far as it is known.
//!
//! Price lists say of some capabilities that a model has them, of some that it
//! lacks them, and of most nothing. A request may therefore be refused only for a
//! capability that the model is known to lack.

/// Something that a request may need. The numbers are stored, so they never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Capability {
    /// Pictures in the prompt.
    Vision = 0,
    /// Sound in the prompt.
    AudioInput = 1,
    /// PDF files in the prompt.
    PdfInput = 2,
    /// Calls of tools.
    Tools = 3,
    /// Several calls of tools in one answer.
    ParallelTools = 4,
    /// Reasoning before the answer.
    Reasoning = 5,
    /// Answers that follow a JSON schema.
    StructuredOutput = 6,
    /// Cheaper prompts that begin like an earlier one.
    PromptCaching = 7,
}

/// The capabilities of a model: each is supported, not supported, or unknown.
/// The default knows nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    supported: u16,
    lacking: u16,
}

impl Capability {
    /// All of them, by number.
    pub const ALL: [Self; 8] = [
        Self::Vision,
        Self::AudioInput,
        Self::PdfInput,
        Self::Tools,
        Self::ParallelTools,
        Self::Reasoning,
        Self::StructuredOutput,
        Self::PromptCaching,
    ];

    const fn bit(self) -> u16 {
        1 << self as u8
    }
}

impl Capabilities {
    /// The inverse of `to_bits`. A capability that is in both sets is unknown.
    #[must_use]
    pub const fn from_bits([supported, lacking]: [u16; 2]) -> Self {
        let both = supported & lacking;
        Self {
            supported: supported & !both,
            lacking: lacking & !both,
        }
    }

    /// The supported and the lacking ones, each as a sum of powers of two.
    #[must_use]
    pub const fn to_bits(self) -> [u16; 2] {
        [self.supported, self.lacking]
    }

    /// With one capability known.
    #[must_use]
    pub const fn with(self, capability: Capability, is_supported: bool) -> Self {
        let bit = capability.bit();
        let (supported, lacking) = (self.supported & !bit, self.lacking & !bit);
        if is_supported {
            Self {
                supported: supported | bit,
                lacking,
            }
        } else {
            Self {
                supported,
                lacking: lacking | bit,
            }
        }
    }

    /// Returns true if the model is known to have it, false if it is known to
    /// lack it.
    #[must_use]
    pub const fn supports(self, capability: Capability) -> Option<bool> {
        match capability.bit() {
            bit if self.supported & bit != 0 => Some(true),
            bit if self.lacking & bit != 0 => Some(false),
            _ => None,
        }
    }

    /// Returns true if a request that needs it cannot succeed. What is unknown is
    /// not lacking.
    #[must_use]
    pub const fn lacks(self, capability: Capability) -> bool {
        self.lacking & capability.bit() != 0
    }

    /// Returns true if nothing is known.
    #[must_use]
    pub const fn is_unknown(self) -> bool {
        self.supported | self.lacking == 0
    }

    /// What at least one of two models can do; lacking is what both lack.
    #[must_use]
    pub const fn or(self, other: Self) -> Self {
        Self {
            supported: self.supported | other.supported,
            lacking: self.lacking & other.lacking,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_unknown_is_not_lacking() {
        let known = Capabilities::default()
            .with(Capability::Vision, true)
            .with(Capability::Tools, true)
            .with(Capability::Tools, false);
        for (capability, expected) in [
            (Capability::Vision, Some(true)),
            (Capability::Tools, Some(false)),
            (Capability::Reasoning, None),
        ] {
            assert_eq!(known.supports(capability), expected, "{capability:?}");
            assert_eq!(known.lacks(capability), expected == Some(false));
        }
        assert_eq!(Capabilities::from_bits(known.to_bits()), known);
        assert!(Capabilities::from_bits([8, 8]).is_unknown());
        assert!(!known.is_unknown());
    }

    #[test]
    fn one_of_two_models_is_enough() {
        let one = Capabilities::default()
            .with(Capability::Vision, true)
            .with(Capability::Tools, false)
            .with(Capability::Reasoning, false);
        let other = Capabilities::default()
            .with(Capability::Vision, false)
            .with(Capability::Tools, false);
        let any = one.or(other);
        assert_eq!(any.supports(Capability::Vision), Some(true));
        assert_eq!(any.supports(Capability::Tools), Some(false));
        assert_eq!(any.supports(Capability::Reasoning), None);
    }

    #[test]
    fn each_has_its_bit() {
        for (number, capability) in Capability::ALL.into_iter().enumerate() {
            assert_eq!(capability.bit(), 1 << number, "{capability:?}");
        }
    }
}
