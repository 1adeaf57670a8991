package oarlock

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
)

const (
	defaultEndpoint = "127.0.0.1:2379"
	defaultTimeout  = 10 * time.Second
	// maxTimeout keeps sums of timeouts from overflowing.
	maxTimeout = 365 * 24 * time.Hour
)

// Config has the settings of a [Client]. All fields are optional.
//
// Without Endpoints, the client uses the environment variables of the command line: OARLOCK_ENDPOINTS, and those that
// are named below. It uses the variables for TLS only if no field for TLS is set, and likewise those for the login.
//
// The settings file comes last. Its TLS settings, login and lineage apply only to the endpoints that it lists.
//
// The client reads the other files again for each new connection or login, so they may change while the program runs.
type Config struct {
	// Endpoints are the addresses of some members, such as "10.0.0.1:2379" or "https://db.example:2379". A string may
	// be a list with commas or spaces. An address without a scheme uses TLS if there is a setting for TLS. The default
	// is 127.0.0.1:2379.
	Endpoints []string
	// Lineage pins the client to one cluster and its successors by failover or recovery (OARLOCK_LINEAGE). It has the 32
	// hexadecimal digits that "oarlock status" shows. Without it, the client follows a new cluster that replaces its own at
	// Endpoints, and which knows none of its locks. So set it in production.
	Lineage string

	// ConfigFile is a settings file of the command line, such as one from "oarlock plan" (OARLOCK_CONFIG). There is no default.
	// If only the variable names a file, and the endpoints are known without it, a mistake in it causes just a warning.
	ConfigFile string
	// Context chooses a section [contexts.NAME] of that file (OARLOCK_CONTEXT). With this field, the variables that describe a
	// cluster are ignored.
	Context string

	// CAFile has the CA certificates to trust, as PEM (OARLOCK_CACERT). The default is those of the system.
	CAFile string
	// CertFile and KeyFile have the client certificate and its key, as PEM (OARLOCK_CERT, OARLOCK_CERT_KEY).
	CertFile, KeyFile string
	// TLS has further TLS settings. The files above replace its CAs and its client certificate.
	TLS *tls.Config

	// User is the name with which the client logs in, or NAME:PASSWORD (OARLOCK_USER).
	User string
	// Password or PasswordFile has the user's password (OARLOCK_PASSWORD, OARLOCK_PASSWORD_FILE).
	Password, PasswordFile string
	// LoginToken or TokenFile has a token that is used in place of a user (OARLOCK_AUTH_JWT_TOKEN, OARLOCK_TOKEN_FILE).
	LoginToken, TokenFile string

	// SessionTimeout is the time after which the cluster releases the locks, shards and ephemeral keys of a client
	// that has gone silent. The default is 10 seconds.
	SessionTimeout time.Duration
	// Timeout limits a call with all its retries. The default is 10 seconds.
	Timeout time.Duration
	// DisableDiscovery makes the client use only Endpoints, instead of all members of the cluster.
	DisableDiscovery bool

	// Logger gets warnings about failures in the background, and failovers at the level Debug. The default is
	// [slog.Default]. Use [slog.DiscardHandler] for silence.
	Logger *slog.Logger
	// Hooks report calls and changes, for metrics and tracing.
	Hooks Hooks
	// DialOptions are added to the options of every gRPC connection, for example for tracing. Do not add retries.
	DialOptions []grpc.DialOption
}

// String describes the settings without passwords, tokens and keys, so that they can be logged.
func (c Config) String() string {
	user, _, _ := strings.Cut(c.User, ":")
	// Only valid endpoints are certain to contain no password.
	scheme := "http"
	if c.hasTLS() {
		scheme = "https"
	}
	endpoints, _ := parseEndpoints(c.Endpoints, scheme)
	return fmt.Sprintf("{Endpoints:%v User:%s SessionTimeout:%v Timeout:%v}", endpoints, user, c.SessionTimeout, c.Timeout)
}

// GoString is like String, for the verb %#v.
func (c Config) GoString() string { return "oarlock.Config" + c.String() }

// LogValue is like String, for [slog].
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

// complete fills in the environment and the defaults, and checks the result.
func (c *Config) complete() error {
	if err := c.readSettings(); err != nil {
		return err
	}
	c.Lineage = strings.ToLower(c.Lineage)
	if c.Password == "" && c.PasswordFile == "" {
		c.User, c.Password, _ = strings.Cut(c.User, ":")
	}
	c.SessionTimeout = cmp.Or(c.SessionTimeout, defaultTimeout)
	c.Timeout = min(cmp.Or(c.Timeout, defaultTimeout), maxTimeout)
	c.DialOptions = slices.Clone(c.DialOptions)
	c.TLS = c.TLS.Clone()

	hasPassword := c.Password != "" || c.PasswordFile != ""
	hasToken := c.LoginToken != "" || c.TokenFile != ""
	switch {
	case c.SessionTimeout < time.Millisecond:
		return fmt.Errorf("SessionTimeout is %v; it needs a unit, as in 10*time.Second", c.SessionTimeout)
	case c.Timeout < time.Millisecond:
		return fmt.Errorf("the Timeout is %v; it needs a unit, as in 10*time.Second", c.Timeout)
	case c.Lineage != "" && !lineagePattern.MatchString(c.Lineage):
		return errors.New("the Lineage (OARLOCK_LINEAGE) must have 32 hexadecimal digits, as in the output of \"oarlock status -o json\"")
	case (c.CertFile == "") != (c.KeyFile == ""):
		return errors.New("a client certificate needs both CertFile and KeyFile (OARLOCK_CERT and OARLOCK_CERT_KEY)")
	case c.User != "" && !hasPassword:
		return errors.New("a User needs a Password or a PasswordFile (OARLOCK_PASSWORD or OARLOCK_PASSWORD_FILE)")
	case c.User == "" && hasPassword:
		return errors.New("a password needs a User")
	case c.Password != "" && c.PasswordFile != "":
		return errors.New("set Password or PasswordFile, not both")
	case c.LoginToken != "" && c.TokenFile != "":
		return errors.New("set LoginToken or TokenFile, not both")
	case c.User != "" && hasToken:
		return errors.New("set a user or a login token, not both")
	}
	_, err := c.loadTLS()
	return err
}

func (c *Config) logger() *slog.Logger {
	if c.Logger != nil {
		return c.Logger
	}
	return slog.Default()
}

func (c *Config) hasTLS() bool { return c.TLS != nil || c.CAFile != "" || c.CertFile != "" }

// loadTLS returns the TLS settings with the current content of the files.
func (c *Config) loadTLS() (*tls.Config, error) {
	config := new(tls.Config)
	if c.TLS != nil {
		config = c.TLS.Clone()
	}
	if c.CAFile != "" {
		content, err := readFile(c.CAFile, "the CA certificates")
		if err != nil {
			return nil, err
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(content) {
			return nil, fmt.Errorf("%s has no CA certificate in PEM format", c.CAFile)
		}
	}
	if c.CertFile != "" {
		certificate, err := readFile(c.CertFile, "the client certificate")
		if err != nil {
			return nil, err
		}
		key, err := readSecret(c.KeyFile, "KeyFile (OARLOCK_CERT_KEY)")
		if err != nil {
			return nil, err
		}
		pair, err := tls.X509KeyPair(certificate, []byte(key))
		if err != nil {
			return nil, fmt.Errorf("cannot use %s with the key %s: %w", c.CertFile, c.KeyFile, err)
		}
		// With Certificates, Go would hold back a certificate of another CA, and the member would report that there is none.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	return config, nil
}

// readFile returns the content of a text file without a byte order mark.
func readFile(path, subject string) ([]byte, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", subject, err)
	}
	return bytes.TrimPrefix(content, []byte("\ufeff")), nil
}

// readSecret returns the content of a file without the line breaks at its end. An error names the setting instead of a path
// that cannot be read, because that may be the secret itself.
func readSecret(path, setting string) (string, error) {
	content, err := readFile(path, setting)
	if failure := new(fs.PathError); errors.As(err, &failure) {
		return "", fmt.Errorf("cannot read the file that %s names: %w", setting, failure.Err)
	} else if err != nil {
		return "", err
	}
	secret := strings.TrimRight(string(content), "\r\n")
	if secret == "" {
		return "", fmt.Errorf("the file %s, which %s names, is empty", path, setting)
	}
	return secret, nil
}
