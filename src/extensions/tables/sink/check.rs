//! What `purlin connect check` says about a table's columns. The `Mapper` converts records to rows.
//! The *sample* is the records that the check has read, and a *proposal* is a setting that it
//! suggests.

use super::mapper::{Format, Mapper, RowValidator, into_pipeline_error, values_have_schemas};
use super::{fatal, upsert};
use crate::rows::propose_columns;
use crate::types::{PartitionSpec, ReservedColumn, Transform};
use purlin_pipelines::events::Object;
use purlin_pipelines::{Context, Error, Record, WriteError, check_sample_rejections};

/// The report's line that shows how to query the table with `sql`.
pub(super) fn query(sql: &str) -> String {
    format!("query in DuckDB: {sql}")
}

/// Describes the columns that the table would have after the sample of records was written, and the
/// records that do not fit them.
pub(super) async fn columns(
    mapper: &mut Mapper,
    context: &Context,
    validate_row: RowValidator,
) -> Result<Vec<String>, Error> {
    let proposal = proposal(mapper, &context.sample);
    let with_proposal = |error: Error| match &proposal {
        Some(proposal) => fatal(format!("{error}; {proposal}")),
        None => error,
    };
    dry_run(mapper, context).await.map_err(with_proposal)?;
    let Some(format) = mapper.format() else {
        let line = "the columns will come from the first record's schema".to_owned();
        return Ok([line].into_iter().chain(spark_proposal(mapper)).collect());
    };
    let mut lines: Vec<String> =
        format.schema().fields.iter().map(|field| format!("column {field}")).collect();
    lines.push(partitions(format));
    lines.extend(ignored_partitions(mapper));
    lines.extend(spark_proposal(mapper));
    lines.extend(proposal.clone());
    let converted = if mapper.options().is_upsert() {
        upsert::dry_run(mapper, &context.sample)
    } else {
        mapper.rows(&context.sample, validate_row).map(drop)
    };
    let bad = match converted {
        Ok(()) => Vec::new(),
        Err(WriteError::Rejected(bad)) => bad,
        Err(error) => return Err(into_pipeline_error(error)),
    };
    lines.extend(check_sample_rejections(&context.sample, &bad).map_err(with_proposal)?);
    Ok(lines)
}

/// Works out the table's schema and partitions from the sample and the topics' latest schemas,
/// without writing.
async fn dry_run(mapper: &mut Mapper, context: &Context) -> Result<(), Error> {
    if !values_have_schemas(context) {
        return mapper.prepare_source(&None).await;
    }
    mapper.prepare(&context.sample).await.map_err(into_pipeline_error)?;
    for topic in &context.topics {
        // A topic without sampled records contributes the latest schema of its registry subject. A
        // failure to read that is ignored, because a topic need not have a subject of the usual
        // name, or one that this user may read.
        if !context
            .sample
            .iter()
            .any(|record| record.origin.partition().is_some_and(|(name, _)| **name == **topic))
            && let Ok(source) = mapper.latest(&format!("{topic}-value")).await
        {
            mapper.accept();
            mapper.prepare_source(&source).await?;
        }
    }
    Ok(())
}

/// Suggests the setting `spark_compatible`, if it is not set and the table has, or may get, a
/// column whose name Spark cannot read.
fn spark_proposal(mapper: &Mapper) -> Option<String> {
    let name = ReservedColumn::Partition.name();
    let has_column = mapper.format().is_none_or(|format| format.schema().named(name).is_some());
    (has_column && mapper.options().is_for_spark.is_none()).then(|| {
        format!(
            "Spark cannot read column {name}; to rename it, add to [sink]: spark_compatible = true"
        )
    })
}

/// Proposes column declarations for the pipeline file, if sampled JSON objects without a schema
/// have members for which the table has no column.
fn proposal(mapper: &Mapper, sample: &[Record]) -> Option<String> {
    let options = mapper.options();
    let stored = mapper.format().map_or(&[][..], |format| &format.schema().fields);
    let has_column =
        |name: &str| stored.iter().chain(&options.columns).any(|column| column.has_name(name));
    let mut undeclared_objects = Vec::new();
    let mut is_text = true;
    for record in
        sample.iter().filter(|record| record.value_schema.is_none() && options.subject.is_none())
    {
        let row = if options.is_upsert() {
            upsert::row_of(record, options.dialect)
        } else {
            record.value.as_deref().and_then(|value| Object::parse(value).ok())
        };
        let Some(mut undeclared) = row.as_ref().map(upsert::members_of) else { continue };
        is_text &= undeclared.iter().all(|(_, json)| json.starts_with('"') || json == "null");
        undeclared.retain(|(name, _)| !has_column(name));
        undeclared_objects.push(upsert::join(&undeclared));
    }
    let line = propose_columns(
        &undeclared_objects.iter().map(Vec::as_slice).collect::<Vec<_>>(),
        is_text,
    )?;
    Some(format!("members without a column go to _rest; review these types, and add them: {line}"))
}

/// Describes how the table is partitioned.
fn partitions(format: &Format) -> String {
    let items = format.spec.fields.iter().map(|field| {
        let column =
            format.schema().field(field.source_id).map_or(&field.name, |source| &source.name);
        match field.transform {
            Transform::Identity => column.escape_debug().to_string(),
            transform => format!("{transform}({})", column.escape_debug()),
        }
    });
    match items.collect::<Vec<_>>().join(", ").as_str() {
        "" => "not partitioned".to_owned(),
        items => format!("partitioned by {items}"),
    }
}

/// A warning if an existing table is not partitioned as the settings say.
pub(super) fn ignored_partitions(mapper: &Mapper) -> Option<String> {
    let format = mapper.format()?;
    let wanted = PartitionSpec::new(mapper.options().partition_by.as_ref()?, format.schema());
    let sources = |spec: &PartitionSpec| -> Vec<_> {
        spec.fields.iter().map(|field| (field.source_id, field.transform)).collect()
    };
    (wanted.ok().as_ref().map(sources) != Some(sources(&format.spec))).then(|| {
        format!("`partition_by` applies only to a new table; this one is {}", partitions(format))
    })
}
