//! Rows of alerts, written many to a statement.
//!
//! A statement opens the table and searches it from its root. Within one the next number is found from where the
//! last one stood, and the alerts of a group mostly have numbers that follow one another.

use std::sync::LazyLock;

use rusqlite::Connection;

use crate::AlertRow;

/// Rows of one statement: beyond that nothing is gained, and small groups would have none of it.
const TOGETHER: usize = 16;

/// A third less time than ON CONFLICT, which reads the old row first.
const ONE: &str = "INSERT OR REPLACE INTO alerts (id, body) VALUES (?, ?)";

static MANY: LazyLock<String> = LazyLock::new(|| ONE.to_owned() + &", (?, ?)".repeat(TOGETHER - 1));

/// Writes and deletes them in their order.
pub(super) fn write(conn: &Connection, rows: &[AlertRow]) -> rusqlite::Result<()> {
    for rows in rows.chunks(TOGETHER) {
        if rows.len() == TOGETHER && rows.iter().all(|row| row.body.is_some()) {
            put(conn, &MANY, rows)?;
            continue;
        }
        for row in rows {
            if row.body.is_some() {
                put(conn, ONE, std::slice::from_ref(row))?;
            } else {
                conn.prepare_cached("DELETE FROM alerts WHERE id = ?1")?.execute([row.id])?;
            }
        }
    }
    Ok(())
}

fn put(conn: &Connection, sql: &str, rows: &[AlertRow]) -> rusqlite::Result<()> {
    let mut put = conn.prepare_cached(sql)?;
    for (at, row) in (1_usize..).step_by(2).zip(rows) {
        put.raw_bind_parameter(at, row.id)?;
        put.raw_bind_parameter(at + 1, &row.body)?;
    }
    put.raw_execute().map(drop)
}
