package cli

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"holdfast/cmd/holdfast/relay"
	"holdfast/internal/secrets"
)

// kafkaOptions holds the flags of "feed relay" for Kafka.
type kafkaOptions struct {
	relay.KafkaConfig
	caFile, certFile, keyFile, passwordFile string
}

func (o *kafkaOptions) defineFlags(f *pflag.FlagSet) {
	f.StringSliceVar(&o.Brokers, "kafka-brokers", nil, "comma-separated host:port of Kafka brokers, instead of --url")
	f.StringVar(&o.Topic, "kafka-topic", "", "existing topic for the events (required with --kafka-brokers)")
	f.BoolVar(&o.TLS, "kafka-tls", true, "use TLS; for brokers on loopback, only if this flag, --kafka-ca or --kafka-cert is set")
	f.StringVar(&o.caFile, "kafka-ca", "", "PEM CA certificates for verifying the brokers (default: system CAs)")
	f.StringVar(&o.certFile, "kafka-cert", "", "PEM client certificate for the brokers")
	f.StringVar(&o.keyFile, "kafka-key", "", "PEM private key of --kafka-cert")
	f.StringVar(&o.SASL, "kafka-sasl", "", "SASL mechanism: plain, scram-sha-256 or scram-sha-512 (default: none)")
	f.StringVar(&o.User, "kafka-user", "", "SASL user name")
	f.StringVar(&o.passwordFile, "kafka-password-file", "", "file with the SASL password")
}

func (o *kafkaOptions) chosen() bool { return len(o.Brokers) > 0 }

func (o *kafkaOptions) newKafka(timeout time.Duration) (*relay.Kafka, error) {
	hasTLSFiles := o.caFile != "" || o.certFile != ""
	switch {
	case (o.certFile == "") != (o.keyFile == ""):
		return nil, usagef("pass --kafka-cert and --kafka-key together")
	case (o.SASL == "") != (o.User == ""), (o.SASL == "") != (o.passwordFile == ""):
		return nil, usagef("pass --kafka-sasl, --kafka-user and --kafka-password-file together")
	case hasTLSFiles && !o.TLS:
		return nil, usagef("--kafka-ca and --kafka-cert need TLS; remove them or --kafka-tls=false")
	}
	cfg := o.KafkaConfig
	cfg.Timeout = timeout
	cfg.ExplicitTLS = cfg.ExplicitTLS || hasTLSFiles
	cfg.Brokers = strings.Fields(strings.Join(cfg.Brokers, " ")) // allows a space after a comma
	if len(cfg.Brokers) == 0 {
		return nil, usagef("--kafka-brokers has no address")
	}
	kafka, err := relay.NewKafka(cfg)
	if err != nil {
		return nil, exitWith(ExitUsage, err)
	}
	return kafka, nil
}

// open reads the files, and adds them to a watcher that is not running yet.
func (o *kafkaOptions) open(w *secrets.Watcher, timeout time.Duration) (*relay.Kafka, error) {
	kafka, err := o.newKafka(timeout)
	if err != nil {
		return nil, err
	}
	var current relay.KafkaCredentials // Only the watcher uses it after the start.
	for _, source := range []struct {
		name, flags string
		files       []string
		read        func(*relay.KafkaCredentials) error
	}{
		{"Kafka's CAs", "--kafka-ca", []string{o.caFile}, o.readCAs},
		{"Kafka client certificate", "--kafka-cert and --kafka-key", []string{o.certFile, o.keyFile}, o.readCertificate},
		{"Kafka password", "--kafka-password-file", []string{o.passwordFile}, o.readPassword},
	} {
		if source.files[0] == "" {
			continue
		}
		load := func() error {
			next := current
			if err := source.read(&next); err != nil {
				return usagef("%s: %w", source.flags, err)
			}
			current = next
			kafka.SetCredentials(current)
			return nil
		}
		w.Watch(source.name, load, source.files...)
		if err := load(); err != nil {
			return nil, err
		}
	}
	return kafka, nil
}

func (o *kafkaOptions) readCAs(c *relay.KafkaCredentials) (err error) {
	c.RootCAs, err = secrets.ReadCAs(o.caFile)
	return err
}

func (o *kafkaOptions) readCertificate(c *relay.KafkaCredentials) (err error) {
	previous := c.Certificate.Leaf
	c.Certificate, _, err = secrets.ReadKeyPair(o.certFile, o.keyFile)
	if err != nil || previous == nil {
		return err
	}
	return secrets.CheckRenewal(previous, c.Certificate.Leaf, time.Now())
}

func (o *kafkaOptions) readPassword(c *relay.KafkaCredentials) error {
	text, _, err := secrets.Read(o.passwordFile)
	if err != nil {
		return err
	}
	c.Password = strings.TrimRight(string(text), "\r\n")
	if c.Password == "" {
		return fmt.Errorf("%s is empty", o.passwordFile)
	}
	return nil
}
