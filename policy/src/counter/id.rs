//! The identity of a counter, and its stable text form, which the database uses as a key.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use super::sliding;
use crate::scope::{ScopeKind, Unit};
use crate::time::Timestamp;
use crate::window::{Period, WindowKind};

/// The identity of a counter. Limits with the same identity share a counter. The identity excludes the amount
/// and the enforcement, so editing those keeps the usage.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CounterId {
    /// The kind of entity that owns the limits.
    pub scope: ScopeKind,
    /// The name of the entity that owns the limit.
    pub entity: Arc<str>,
    /// What the limit counts: requests, tokens, money or requests in flight.
    pub unit: Unit,
    /// The window's length; `None` for requests in flight.
    pub period: Option<Period>,
    /// Whether the window slides with the time or resets at fixed instants.
    pub window: WindowKind,
    /// Distinguishes limits that are otherwise equal.
    pub name: Option<Arc<str>>,
    /// Grows with each reset: a new generation counts from zero.
    pub generation: u32,
}

/// A text that is not a `CounterId` of this version. Another version may have
/// stored it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a valid counter ID")]
pub struct CounterIdError(pub String);

const LONG: Duration = Duration::from_secs(24 * 3_600);

impl CounterId {
    /// Returns the prefix that the texts of all counter IDs of an entity share.
    pub fn prefix(scope: ScopeKind, entity: &str) -> String {
        format!("{scope}/{}/", escape(entity))
    }

    /// The identity in generation 0, which is the limit's ID in the admin API.
    #[must_use]
    pub fn without_generation(&self) -> Self {
        Self {
            generation: 0,
            ..self.clone()
        }
    }

    /// The period or sub-window of `now`; 0 for requests in flight.
    #[must_use]
    pub fn epoch(&self, now: Timestamp) -> i64 {
        match (self.length(), self.window) {
            (None, _) => 0,
            (Some(period), WindowKind::Sliding | WindowKind::Smooth) => {
                sliding::index_of(now, sliding::sub_window_ms(period.longest()))
            }
            (Some(period), WindowKind::Fixed | WindowKind::Calendar) => period.epoch(now),
        }
    }

    /// When the amounts of `epoch` have left the window; `None` for requests in
    /// flight, which do not expire.
    #[must_use]
    pub fn expires_at(&self, epoch: i64) -> Option<Timestamp> {
        let period = self.length()?;
        Some(match self.window {
            WindowKind::Sliding | WindowKind::Smooth => {
                sliding::leaves_at(epoch, sliding::sub_window_ms(period.longest()))
            }
            WindowKind::Fixed | WindowKind::Calendar => period.end(epoch),
        })
    }

    /// The oldest epoch that counts at `now`.
    #[must_use]
    pub fn oldest_epoch(&self, now: Timestamp) -> i64 {
        if self.length().is_some() && self.slides() {
            self.epoch(now) - sliding::PREVIOUS
        } else {
            self.epoch(now)
        }
    }

    /// Returns true if the window moves with the time instead of starting at fixed instants.
    #[must_use]
    pub fn slides(&self) -> bool {
        self.unit == Unit::Concurrent
            || matches!(self.window, WindowKind::Sliding | WindowKind::Smooth)
    }

    /// Returns true if the window lasts a day or longer.
    #[must_use]
    pub fn is_long(&self) -> bool {
        let length = self.length();
        length.is_some_and(|period| period.longest() >= LONG)
    }

    /// Returns true if the window lasts an hour or longer.
    pub(crate) fn lasts_an_hour(&self) -> bool {
        let length = self.length();
        length.is_some_and(|period| period.longest() >= Duration::from_secs(3_600))
    }

    /// The virtual key that the limit belongs to, if any.
    #[must_use]
    pub fn virtual_key(&self) -> Option<&str> {
        match self.scope {
            ScopeKind::VirtualKey => Some(&self.entity),
            // The entity is `key/provider`, and provider names contain no slash.
            ScopeKind::VirtualKeyProvider => self.entity.rsplit_once('/').map(|(key, _)| key),
            _ => None,
        }
    }

    /// The person that the limit belongs to, if any.
    #[must_use]
    pub fn person(&self) -> Option<&str> {
        // The names of people contain no slash.
        self.entity
            .split('/')
            .next()
            .filter(|_| self.scope == ScopeKind::Person)
    }

    /// The window's length; `None` for requests in flight.
    pub(super) fn length(&self) -> Option<Period> {
        self.period.filter(|_| self.unit != Unit::Concurrent)
    }
}

/// Replaces the window's length in the text of a counter that has no window.
const NO_PERIOD: &str = "-";

/// Writes `virtual_key/demo/requests/1m/sliding`, then `#` and the generation if that is not 0, then `/` and
/// the name if there is one. `%`, `/` and control characters in names are percent-encoded.
impl fmt::Display for CounterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}/", self.scope, escape(&self.entity), self.unit)?;
        match &self.period {
            Some(period) => f.write_str(&period.key_text())?,
            None => f.write_str(NO_PERIOD)?,
        }
        write!(f, "/{}", self.window)?;
        if self.generation > 0 {
            write!(f, "#{}", self.generation)?;
        }
        match &self.name {
            Some(name) => write!(f, "/{}", escape(name)),
            None => Ok(()),
        }
    }
}

impl FromStr for CounterId {
    type Err = CounterIdError;

    fn from_str(text: &str) -> Result<Self, CounterIdError> {
        read(text).ok_or_else(|| CounterIdError(text.to_owned()))
    }
}

fn read(text: &str) -> Option<CounterId> {
    let mut parts = text.split('/');
    let scope = ScopeKind::parse(parts.next()?)?;
    let entity = unescape(parts.next()?)?.into();
    let unit = Unit::parse(parts.next()?)?;
    let period = match parts.next()? {
        NO_PERIOD => None,
        period => Some(period.parse().ok()?),
    };
    let (window, generation) = window_and_generation(parts.next()?)?;
    let id = CounterId {
        scope,
        entity,
        unit,
        period,
        window,
        generation,
        name: match parts.next() {
            None => None,
            Some(name) => Some(unescape(name)?.into()),
        },
    };
    parts.next().is_none().then_some(id)
}

/// Parses `sliding` or `sliding#2`. Other spellings, such as `#02`, are refused.
fn window_and_generation(text: &str) -> Option<(WindowKind, u32)> {
    let Some((window, digits)) = text.split_once('#') else {
        return Some((WindowKind::parse(text)?, 0));
    };
    let plain = digits.starts_with(|first: char| matches!(first, '1'..='9'));
    let generation = digits.parse().ok().filter(|_| plain)?;
    Some((WindowKind::parse(window)?, generation))
}

fn escape(name: &str) -> String {
    let mut escaped = String::with_capacity(name.len());
    for char in name.chars() {
        if char == '%' || char == '/' || char.is_ascii_control() {
            escaped.push_str(&format!("%{:02X}", u32::from(char)));
        } else {
            escaped.push(char);
        }
    }
    escaped
}

fn unescape(text: &str) -> Option<String> {
    let mut pieces = text.split('%');
    let mut name = pieces.next()?.to_owned();
    for piece in pieces {
        let code = u8::from_str_radix(piece.get(..2)?, 16).ok()?;
        if !code.is_ascii() {
            return None;
        }
        name.push(char::from(code));
        name.push_str(&piece[2..]);
    }
    Some(name)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn texts() {
        check("virtual_key/demo/requests/1m/sliding", "demo", None);
        check(
            "virtual_key/demo/requests/1m/sliding/burst",
            "demo",
            Some("burst"),
        );
        check(
            "virtual_key/a%2Fb%25/requests/1m/sliding/x%0Ay",
            "a/b%",
            Some("x\ny"),
        );
        check("virtual_key//requests/1m/sliding/", "", Some(""));
        check("virtual_key/ключ/requests/1m/sliding", "ключ", None);
    }

    #[track_caller]
    fn check(text: &str, entity: &str, name: Option<&str>) {
        let id = CounterId {
            scope: ScopeKind::VirtualKey,
            entity: entity.into(),
            unit: Unit::Requests,
            period: Some("1m".parse().unwrap()),
            window: WindowKind::Sliding,
            name: name.map(Into::into),
            generation: 0,
        };
        assert_eq!(id.to_string(), text);
        assert_eq!(text.parse(), Ok(id));
    }

    #[test]
    fn foreign_texts_are_refused() {
        for text in [
            "",
            "virtual_key/demo",
            "key/demo/requests/1m/sliding",
            "virtual_key/demo/requests/1x/sliding",
            "virtual_key/demo/requests/1m/sliding/a/b",
            "virtual_key/demo/requests/1m/sliding#",
            "virtual_key/demo/requests/1m/sliding#0",
            "virtual_key/demo/requests/1m/sliding#02",
            "virtual_key/demo/requests/1m/sliding#+2",
            "virtual_key/demo/requests/1m/sliding#4294967296",
            "virtual_key/demo/requests/1m/sliding#1#1",
            "virtual_key/de%2/requests/1m/sliding",
            "virtual_key/de%é/requests/1m/sliding",
            "virtual_key/de%FF/requests/1m/sliding",
        ] {
            assert_eq!(text.parse::<CounterId>(), Err(CounterIdError(text.into())));
        }
    }

    proptest! {
        #[test]
        fn text_reads_back(entity in ".*", name in proptest::option::of(".*"), start in 1_u8..13, generation: u32) {
            for period in [None, Some(Period::utc(crate::CalendarUnit::Quarter { fiscal_start: start })), Some(Period::DAY)] {
                let id = CounterId {
                    scope: ScopeKind::Team,
                    entity: entity.as_str().into(),
                    unit: Unit::Usd,
                    period,
                    window: WindowKind::Calendar,
                    name: name.as_deref().map(Into::into),
                    generation,
                };
                prop_assert_eq!(id.to_string().parse(), Ok(id));
            }
        }
    }
}
