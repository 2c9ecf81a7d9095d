package compattest

import (
	"database/sql"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/programtest"
	"holdfast/storage/mysqltest"
	"holdfast/storage/pgtest"
)

// database is the sink of a fixture.
type database struct {
	sink string
	// columns is the query for the column names of the table %s.
	columns string
	rows    func(query string) [][]any
	// dump and load are nil for SQLite, whose file is in the data directory.
	dump func() []byte
	load func(dump string)
}

// databaseOf returns an empty database on a new server, or the SQLite file of the fixture in dir.
func databaseOf(t *testing.T, fixture, dir string) database {
	switch fixture {
	case "postgres":
		return startPostgres(t)
	case "mysql":
		return startMySQL(t)
	}
	return database{
		sink: "sqlite", columns: "select name from pragma_table_info('%s')",
		rows: func(query string) [][]any { return sqliteRows(t, filepath.Join(dir, "data", "orders.db"), query) },
	}
}

const schemaColumns = "select column_name from information_schema.columns where table_name = '%s' and table_schema = "

func startPostgres(t *testing.T) database {
	longtest.Skip(t, "starts PostgreSQL; the other fixtures use SQLite")
	sink := pgtest.Start(t, "fsync = off").URL("postgres")
	return database{
		sink: sink, columns: schemaColumns + "current_schema()",
		rows: func(query string) [][]any { return pgtest.Rows(t, sink, query) },
		load: func(dump string) { pgtest.Exec(t, sink, dump) },
		dump: func() []byte {
			return runDump(t, programtest.Find(t, "pg_dump", "postgresql"), "--inserts", "--no-owner", "--no-privileges", sink)
		},
	}
}

func startMySQL(t *testing.T) database {
	longtest.Skip(t, "starts MariaDB; the other fixtures use SQLite")
	server := mysqltest.Start(t)
	name, sink := server.Schema(t)
	return database{
		sink: sink, columns: schemaColumns + "database()",
		rows: func(query string) [][]any { return mysqltest.Rows(t, sink, query) },
		load: func(dump string) {
			mysqltest.Exec(t, sink, strings.Split("set sql_mode = '';\n"+strings.TrimSpace(dump), ";\n")...)
		},
		dump: func() []byte {
			// A dump has a view in comments, and with the name of its creator.
			_, view, _ := strings.Cut(fmt.Sprint(mysqltest.Rows(t, sink, "show create view order_lines")[0][1]), " SQL SECURITY ")
			tables := runDump(t, programtest.Find(t, "mariadb-dump", "mariadb-client"), "--no-defaults", "--compact", "--hex-blob",
				"--ignore-table="+name+".order_lines",
				"--skip-extended-insert", "--host=127.0.0.1", "--port="+server.Port(), "--user=admin", "--password="+mysqltest.Password, name)
			return fmt.Appendf(tables, "CREATE SQL SECURITY %s;\n", view)
		},
	}
}

// unportable matches the comments, client commands and session settings of a dump. They depend on
// the version of the server.
var unportable = regexp.MustCompile(`(?m)^(--|\\|/\*|SET |$).*\n`)

func runDump(t *testing.T, program string, args ...string) []byte {
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	check(t, err)
	return unportable.ReplaceAll(out, nil)
}

func sqliteRows(t *testing.T, path, query string) (all [][]any) {
	db, err := sql.Open("sqlite", path+"?_pragma=busy_timeout(60000)")
	check(t, err)
	defer db.Close()
	rows, err := db.QueryContext(t.Context(), query)
	check(t, err)
	defer rows.Close()
	columns, err := rows.Columns()
	check(t, err)
	for rows.Next() {
		row, targets := make([]any, len(columns)), make([]any, len(columns))
		for i := range row {
			targets[i] = &row[i]
		}
		check(t, rows.Scan(targets...))
		all = append(all, row)
	}
	check(t, rows.Err())
	return all
}

// rowsBesides returns the rows that a sale of the SKU does not change, by query. The queries name
// their columns, so they give the same result after an upgrade that adds one.
func (d database) rowsBesides(sku string) map[string][][]any {
	others := "coalesce(sku, '') <> '" + sku + "'"
	all := make(map[string][][]any)
	for table, filter := range map[string]string{
		"orders": others + " order by id", "skus": others + " order by sku", "refunds": "true order by payment_id",
		"order_lines": others + " order by order_id, sku, variant, ref", "variants": "true order by sku, variant",
	} {
		var names []string
		for _, row := range d.rows(fmt.Sprintf(d.columns, table)) {
			names = append(names, fmt.Sprint("t.", row[0]))
		}
		query := fmt.Sprintf("select %s from %s t where %s", strings.Join(names, ", "), table, filter)
		all[query] = d.rows(query)
	}
	return all
}
