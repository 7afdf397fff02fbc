//! The columns of `usage_record`. The statements of both databases, and the move from one to the other, are
//! generated from this list.
//!
//! A new column needs a row here, and a migration for each database.

use std::borrow::Cow;
use std::collections::BTreeMap;

use policy::Charge;

use super::details::{from_column, to_column};
use super::{Basis, EndReason, UnknownWord, UsageRecord, append_charges, charges_from_json};
use crate::{signed, unsigned};

/// The value of one column in one row.
#[derive(Debug)]
pub(crate) enum ColumnValue<'a> {
    Null,
    Number(i64),
    Text(Cow<'a, str>),
}

/// Why a stored value cannot be part of a record.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidValue {
    #[error("a column of a usage record has the wrong type")]
    Type,
    #[error(transparent)]
    Word(#[from] UnknownWord),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

type Setter = fn(&mut UsageRecord, ColumnValue<'_>) -> Result<(), InvalidValue>;

pub(crate) struct Column {
    pub(crate) name: &'static str,
    pub(crate) postgres_type: &'static str,
    pub(crate) value: fn(&UsageRecord) -> ColumnValue<'_>,
    /// Copies a stored value into a record. `None` for a column that only repeats others, for reports.
    set: Option<Setter>,
}

/// Declares the column that stores one field.
macro_rules! column {
    ($name:ident $postgres_type:ident: $($field:tt).+) => {
        Column {
            name: stringify!($name),
            postgres_type: stringify!($postgres_type),
            value: |record| record.$($field).+.to_value(),
            set: Some(|record, value| {
                record.$($field).+ = Field::from_value(value)?;
                Ok(())
            }),
        }
    };
}

/// All columns except `node` and `boot`, which name the process that has stored a record.
pub(crate) static COLUMNS: &[Column] = &[
    column!(request_id text: request_id),
    column!(virtual_key text: key),
    column!(team text: team),
    column!(customer text: customer),
    column!(user_name text: user),
    column!(rule text: rule),
    column!(model_requested text: model_requested),
    column!(model_served text: model_served),
    column!(provider text: provider),
    column!(credential text: credential),
    column!(endpoint text: endpoint),
    column!(stream boolean: stream),
    column!(input_tokens bigint: usage.input),
    column!(cache_read_tokens bigint: usage.cache_read),
    column!(cache_write_tokens bigint: usage.cache_write),
    column!(cache_write_1h_tokens bigint: usage.cache_write_1h),
    column!(output_tokens bigint: usage.output),
    column!(reasoning_tokens bigint: usage.reasoning),
    column!(cost_nano_usd bigint: cost.0),
    column!(basis text: basis),
    column!(status integer: status),
    column!(started_at_ms bigint: started_at.0),
    column!(first_byte_ms bigint: first_byte_ms),
    column!(duration_ms bigint: duration_ms),
    column!(attempts bigint: attempts),
    column!(end_reason text: end),
    column!(upstream_request_id text: upstream_request_id),
    column!(charges text: charges),
    column!(tags text: tags),
    column!(session text: session),
    column!(agent text: agent),
    column!(cache_facts text: cache_facts),
    // This follows the columns of tokens, because its JSON may replace their counts.
    Column {
        name: "details",
        postgres_type: "text",
        value: |record| owned(to_column(&record.usage, record.details.as_deref())),
        set: Some(|record, value| {
            let text = Option::<String>::from_value(value)?;
            (record.usage, record.details) = from_column(text.as_deref(), record.usage)?;
            Ok(())
        }),
    },
    Column {
        name: "more_input_tokens",
        postgres_type: "bigint",
        value: |record| number(record.more_tokens()[0]),
        set: None,
    },
    Column {
        name: "more_output_tokens",
        postgres_type: "bigint",
        value: |record| number(record.more_tokens()[1]),
        set: None,
    },
];

/// Returns the names of the columns, separated by commas.
pub(crate) fn names() -> String {
    Vec::from_iter(COLUMNS.iter().map(|column| column.name)).join(", ")
}

/// Builds a record from a row. `value_of` reads a column by its name, and `invalid` converts an error.
pub(crate) fn read<'a, E>(
    value_of: impl Fn(&str) -> Result<ColumnValue<'a>, E>,
    invalid: impl Fn(InvalidValue) -> E,
) -> Result<UsageRecord, E> {
    let mut record = UsageRecord::default();
    for column in COLUMNS {
        if let Some(set) = column.set {
            set(&mut record, value_of(column.name)?).map_err(&invalid)?;
        }
    }
    Ok(record)
}

fn owned(text: Option<String>) -> ColumnValue<'static> {
    text.map_or(ColumnValue::Null, |text| ColumnValue::Text(text.into()))
}

fn number(number: Option<u64>) -> ColumnValue<'static> {
    number.map_or(ColumnValue::Null, |it| ColumnValue::Number(signed(it)))
}

impl<'a> ColumnValue<'a> {
    fn text(self) -> Result<Cow<'a, str>, InvalidValue> {
        match self {
            Self::Text(text) => Ok(text),
            Self::Null | Self::Number(_) => Err(InvalidValue::Type),
        }
    }

    fn number(self) -> Result<u64, InvalidValue> {
        match self {
            Self::Number(number) => Ok(unsigned(number)),
            Self::Null | Self::Text(_) => Err(InvalidValue::Type),
        }
    }
}

/// A type of the fields of a record, and how a column stores it.
trait Field: Sized {
    fn to_value(&self) -> ColumnValue<'_>;
    fn from_value(value: ColumnValue<'_>) -> Result<Self, InvalidValue>;
}

macro_rules! fields {
    ($($type:ty: |$field:ident| $write:expr, |$value:ident| $read:expr;)+) => {$(
        impl Field for $type {
            fn to_value(&self) -> ColumnValue<'_> {
                let $field = self;
                $write
            }

            fn from_value($value: ColumnValue<'_>) -> Result<Self, InvalidValue> {
                Ok($read)
            }
        }
    )+};
}

fields! {
    String: |it| ColumnValue::Text(it.into()), |value| value.text()?.into_owned();
    u64: |it| number(Some(*it)), |value| value.number()?;
    u32: |it| ColumnValue::Number((*it).into()), |value| value.number()?.try_into().unwrap_or(u32::MAX);
    u16: |it| ColumnValue::Number((*it).into()), |value| value.number()?.try_into().unwrap_or(0);
    bool: |it| ColumnValue::Number((*it).into()), |value| value.number()? != 0;
    Basis: |it| ColumnValue::Text(it.as_str().into()), |value| value.text()?.parse()?;
    EndReason: |it| ColumnValue::Text(it.as_str().into()), |value| value.text()?.parse()?;
    Vec<Charge>: |it| owned(Some(charges_text(it))), |value| charges_from_json(&value.text()?)?;
    BTreeMap<String, String>: |it| owned(tags_text(it)), |value| match value {
        ColumnValue::Null => BTreeMap::new(),
        tags => serde_json::from_str(&tags.text()?)?,
    };
}

impl<T: Field> Field for Option<T> {
    fn to_value(&self) -> ColumnValue<'_> {
        self.as_ref().map_or(ColumnValue::Null, T::to_value)
    }

    fn from_value(value: ColumnValue<'_>) -> Result<Self, InvalidValue> {
        match value {
            ColumnValue::Null => Ok(None),
            value => T::from_value(value).map(Some),
        }
    }
}

fn charges_text(charges: &[Charge]) -> String {
    let mut text = Vec::with_capacity(128 * charges.len());
    append_charges(charges, &mut text);
    String::from_utf8(text).expect("JSON text made of texts")
}

/// Returns the JSON for the column `tags`; `None` without tags.
pub(crate) fn tags_text(tags: &BTreeMap<String, String>) -> Option<String> {
    let text = || serde_json::to_string(tags).expect("texts under text keys are JSON");
    (!tags.is_empty()).then(text)
}
