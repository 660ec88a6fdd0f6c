//! Checks at the start the settings of PostgreSQL and the rights of its user, so that an error names the missing one.

use sqlx::{Executor, PgConnection, Row, postgres::PgRow};

use crate::error::DatabaseError;

const VERSION_MIN: i32 = 13;

/// Returns an error if the server is too old for each part of this crate.
pub(crate) async fn check_version(connection: &mut PgConnection) -> Result<(), DatabaseError> {
    let query = "SELECT current_setting('server_version_num')::integer / 10000";
    match connection.fetch_one(query).await?.try_get(0)? {
        VERSION_MIN.. => Ok(()),
        version => Err(DatabaseError::Unsuitable(format!(
            "PostgreSQL has version {version}, and RpcNet needs {VERSION_MIN} or later"
        ))),
    }
}

/// Returns an error unless the driver can read the bytes in a result.
pub(crate) async fn check_bytea_output(connection: &mut PgConnection) -> Result<(), DatabaseError> {
    match connection.fetch_one("SHOW bytea_output").await?.try_get(0)? {
        "hex" => Ok(()),
        _ => Err(DatabaseError::Unsuitable(
            "the setting `bytea_output` of PostgreSQL must be `hex`: run `ALTER ROLE NAME SET bytea_output = hex`".to_owned(),
        )),
    }
}

/// Returns an error unless a column of the type `text` takes each text. SQL_ASCII stores all bytes as they are.
pub(crate) fn check_encoding(server_encoding: &str) -> Result<(), DatabaseError> {
    match server_encoding {
        "UTF8" | "SQL_ASCII" => Ok(()),
        other => Err(DatabaseError::Unsuitable(format!(
            "the database has the encoding {other}, which cannot store all arguments and errors: use one with the encoding UTF8"
        ))),
    }
}

/// Returns the query for the rights that the user lacks. It needs none itself, and skips the objects that do not exist.
pub(crate) fn missing_rights_sql(rights: &[(&str, &str)], schema: &str) -> String {
    let needed = [("versions", "SELECT")].into_iter().chain(rights.iter().copied());
    let needed = Vec::from_iter(needed.map(|(table, rights)| format!("('{table}', '{rights}')"))).join(", ");

    format!(
        "WITH n AS (SELECT oid FROM pg_namespace WHERE nspname = '{schema}') \
         SELECT NOT EXISTS (SELECT FROM n WHERE NOT has_schema_privilege(oid, 'USAGE')) AS has_usage, \
             ARRAY(SELECT string_agg(needed, ', ') || ' on {schema}.' || name \
                 FROM (VALUES {needed}) t (name, rights), unnest(string_to_array(rights, ', ')) needed, n, pg_class c \
                 WHERE c.relnamespace = n.oid AND c.relname = name AND NOT has_table_privilege(c.oid, needed) \
                 GROUP BY name ORDER BY name) AS tables, \
             ARRAY(SELECT proname::text FROM n, pg_proc p \
                 WHERE pronamespace = n.oid AND NOT has_function_privilege(p.oid, 'EXECUTE')) AS functions"
    )
}

/// Returns an error unless the row of [`missing_rights_sql`] shows all rights, also on the functions that the SQL of `steps` names.
pub(crate) fn check_rights(row: &PgRow, steps: &[&str], schema: &str) -> Result<(), DatabaseError> {
    let mut missing = Vec::new();
    if !row.try_get::<bool, _>("has_usage")? {
        missing.push(format!("USAGE on the schema {schema}"));
    }
    missing.extend(row.try_get::<Vec<String>, _>("tables")?);

    let is_needed = |name: &String| steps.iter().any(|step| step.contains(&format!("rpcnet.{name}(")));
    if row.try_get::<Vec<String>, _>("functions")?.iter().any(is_needed) {
        missing.push(format!("EXECUTE on all functions in the schema {schema}"));
    }

    if missing.is_empty() { Ok(()) } else { Err(DatabaseError::MissingRights(missing)) }
}
