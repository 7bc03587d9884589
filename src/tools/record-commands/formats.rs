//! `--key-format` and `--value-format` of `produce` and `consume`, for keys and values that are
//! binary numbers, as Kafka's serializers write them.

use purlin_records::typed::{NumberFormat, NumberFormats};

#[derive(Debug, clap::Args)]
pub(crate) struct FormatArgs {
    /// Keys are binary numbers, as Kafka's serializers write them: short, int, long, float or double
    #[arg(long, value_name = "FORMAT", help_heading = "Binary numbers")]
    key_format: Option<NumberFormat>,
    /// The same for values
    #[arg(long, value_name = "FORMAT", help_heading = "Binary numbers")]
    value_format: Option<NumberFormat>,
}

impl FormatArgs {
    pub(crate) fn get(&self) -> NumberFormats {
        NumberFormats { key: self.key_format, value: self.value_format }
    }
}
