package storage

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// hidden replaces a secret.
const hidden = "xxxxx"

// shownParams are the URL parameters that are safe to display. Any other may be a secret.
var shownParams = map[string]bool{
	"application_name": true, "connect_timeout": true, "search_path": true, passwordFileParam: true,
	"sslmode": true, "sslrootcert": true, "target_session_attrs": true, "tls": true,
}

func isPostgres(sink string) bool {
	return strings.HasPrefix(sink, "postgres://") || strings.HasPrefix(sink, "postgresql://")
}

// parsePostgres parses a URL like libpq, including its environment variables and password file.
func parsePostgres(sink string) (*pgx.ConnConfig, error) {
	u, err := splitURL(sink)
	if err != nil {
		return nil, err
	}
	cfg, err := pgx.ParseConfig(sink)
	if err != nil {
		// Do not wrap err: it contains the URL.
		return nil, fmt.Errorf("%w: the URL of the PostgreSQL sink: %s", ErrConfig, hideSecrets(sink, err.Error()))
	}
	// Without a timeout, a database that drops packets would block the flusher for minutes.
	cfg.ConnectTimeout = cmp.Or(cfg.ConnectTimeout, 5*time.Second)
	delete(cfg.RuntimeParams, passwordFileParam) // pgx would send it to the server.
	cfg.Password, err = readPassword(u.params, cfg.Password)
	return cfg, err
}

// sinkURL is a server's URL. net/url cannot parse PostgreSQL's list of hosts with ports.
type sinkURL struct {
	scheme, user, hosts, path string
	password                  *string // as written
	params                    url.Values
}

// splitURL rejects a URL in which the end of the password is ambiguous.
func splitURL(sink string) (u sinkURL, err error) {
	unreadable := fmt.Errorf("%w: cannot parse the URL of the PostgreSQL sink: escape special characters as %%XX, "+
		"or move the password to a password file (PGPASSFILE)", ErrConfig)
	var rest, query string
	u.scheme, rest, _ = strings.Cut(sink, "://")
	rest, query, _ = strings.Cut(rest, "?")
	authority := rest
	if i := strings.IndexByte(rest, '/'); i >= 0 {
		authority = rest[:i]
		u.path = rest[i:]
	}
	userinfo, hosts, found := strings.Cut(authority, "@")
	if !found {
		userinfo = ""
		hosts = authority
	}
	u.hosts = hosts
	if user, password, has := strings.Cut(userinfo, ":"); has {
		u.user = user
		u.password = &password
	} else {
		u.user = user
	}
	for host := range strings.SplitSeq(hosts, ",") {
		// A non-numeric port is probably a password without a host.
		i := strings.LastIndexByte(host, ':')
		if i >= 0 && strings.Trim(host[i+1:], "0123456789") != "" && !strings.HasSuffix(host, "]") {
			return sinkURL{}, unreadable
		}
	}
	if strings.ContainsRune(sink, '#') || strings.ContainsRune(hosts+u.path+query, '@') {
		return sinkURL{}, unreadable
	}
	u.params, err = url.ParseQuery(query)
	if err != nil {
		return sinkURL{}, unreadable
	}
	return u, nil
}

// RedactSink returns a value of Config.Sink with its secrets hidden.
func RedactSink(sink string) string {
	if !SharedSink(sink) {
		if strings.ContainsAny(sink, ":@=") {
			return hidden
		}
		return sink
	}
	u, err := splitURL(sink)
	if err != nil {
		return SinkName(sink) + "://" + hidden
	}
	shown := u.scheme + "://" + u.user
	if u.password != nil {
		shown += ":" + hidden
	}
	if u.user != "" || u.password != nil {
		shown += "@"
	}
	shown += u.hosts + u.path
	for name := range u.params {
		if !shownParams[name] {
			u.params[name] = []string{hidden}
		}
	}
	if len(u.params) > 0 {
		shown += "?" + u.params.Encode()
	}
	return shown
}

// Redacted reports whether RedactSink has removed a secret from sink, which makes it unusable.
func Redacted(sink string) bool {
	if !SharedSink(sink) {
		return sink == hidden
	}
	u, err := splitURL(sink)
	if err != nil {
		return false
	}
	passwordHidden := u.password != nil && *u.password == hidden
	allHidden := u.hosts == hidden && u.user == "" && u.path == ""
	if passwordHidden || allHidden {
		return true
	}
	for name, values := range u.params {
		if !shownParams[name] && slices.Contains(values, hidden) {
			return true
		}
	}
	return false
}

// hideSecrets removes the URL's secrets, escaped or not, from text.
func hideSecrets(sink, text string) string {
	u, err := splitURL(sink)
	if err != nil {
		return hidden
	}
	var secrets []string
	if u.password != nil {
		secrets = append(secrets, *u.password)
		if decoded, err := url.PathUnescape(*u.password); err == nil {
			secrets = append(secrets, decoded)
		}
	}
	for name, values := range u.params {
		if !shownParams[name] {
			secrets = append(secrets, values...)
		}
	}
	text = strings.ReplaceAll(text, sink, RedactSink(sink))
	for _, secret := range secrets {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, hidden)
		}
	}
	return text
}
