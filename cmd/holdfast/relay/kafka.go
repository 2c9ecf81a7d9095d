package relay

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const (
	// DefaultKafkaPageBytes is below the default of a topic's max.message.bytes. That limit applies
	// to a whole page if all its events have one SKU.
	DefaultKafkaPageBytes = 1_000_000
	// maxKafkaPause is short, because restarting a broker is routine.
	maxKafkaPause = 10 * time.Second
)

// KafkaConfig configures Kafka.
type KafkaConfig struct {
	Brokers []string // as HOST:PORT
	Topic   string
	// Types are those of the relay's query. They determine whether the topic may be compacted.
	Types []string
	// TLS applies only with ExplicitTLS. Otherwise TLS is used unless all brokers are on loopback.
	TLS, ExplicitTLS bool
	// SASL names the mechanism, or is empty for none.
	SASL, User string
	// Timeout ends an attempt to deliver a page. It is required.
	Timeout time.Duration
}

// KafkaCredentials are the settings that can change while the relay runs. All are optional.
type KafkaCredentials struct {
	RootCAs     *x509.CertPool
	Certificate tls.Certificate
	Password    string
}

// Kafka is the destination that writes each event to a topic, with the event's SKU as the key.
type Kafka struct {
	cfg         KafkaConfig
	credentials atomic.Pointer[KafkaCredentials]

	producer      *producer         // nil at the start and after a failure
	connectedWith *KafkaCredentials // those of producer
}

var saslMechanisms = map[string]func(user, password string) sasl.Mechanism{
	"plain":         func(u, p string) sasl.Mechanism { return plain.Auth{User: u, Pass: p}.AsMechanism() },
	"scram-sha-256": func(u, p string) sasl.Mechanism { return scram.Auth{User: u, Pass: p}.AsSha256Mechanism() },
	"scram-sha-512": func(u, p string) sasl.Mechanism { return scram.Auth{User: u, Pass: p}.AsSha512Mechanism() },
}

var topicName = regexp.MustCompile(`^[\w.-]+$`)

// NewKafka validates cfg, and does not connect yet.
func NewKafka(cfg KafkaConfig) (*Kafka, error) {
	remote := false
	for _, broker := range cfg.Brokers {
		host, port, _ := net.SplitHostPort(broker) // returns empty strings after an error
		if _, err := strconv.ParseUint(port, 10, 16); err != nil || host == "" {
			return nil, errors.New("each address in --kafka-brokers must have the form HOST:PORT, without a scheme or a user")
		}
		remote = remote || !isLoopback(host)
	}
	if !cfg.ExplicitTLS {
		cfg.TLS = remote
	}
	if !topicName.MatchString(cfg.Topic) {
		return nil, errors.New("--kafka-topic must have only ASCII letters, digits, dots, underscores and hyphens")
	}
	cfg.SASL = strings.ToLower(cfg.SASL) // Kafka's own files use capitals.
	if cfg.SASL != "" && saslMechanisms[cfg.SASL] == nil {
		return nil, errors.New("--kafka-sasl must be plain, scram-sha-256 or scram-sha-512")
	}
	k := &Kafka{cfg: cfg}
	k.SetCredentials(KafkaCredentials{})
	return k, nil
}

// SetCredentials replaces the credentials for later pages. Any goroutine may call it.
func (k *Kafka) SetCredentials(c KafkaCredentials) { k.credentials.Store(&c) }

// LogStatus looks up the topic on a separate connection, so that a wrong setting is logged before
// the first event. Any goroutine may call it.
func (k *Kafka) LogStatus(ctx context.Context, log *slog.Logger) {
	attempt, cancel := context.WithTimeout(ctx, k.cfg.Timeout)
	defer cancel()
	p, err := k.connect(attempt, k.credentials.Load())
	if err == nil {
		defer p.client.Close()
		err = k.checkCompaction(attempt, p, nil)
	}
	if err == nil {
		log.Info("connected to Kafka", "topic", k.cfg.Topic, "tls", k.cfg.TLS)
	} else if ctx.Err() == nil {
		fail := k.failure(err)
		log.Error("cannot use Kafka; events will be retried", "reason", fail.cause.name, "error", fail.err, "advice", fail.cause.advice)
	}
}

func (k *Kafka) traits() traits { return traits{timeout: k.cfg.Timeout, maxPause: maxKafkaPause} }

func (k *Kafka) deliver(ctx context.Context, m *message) *failure {
	if len(m.events) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, k.cfg.Timeout)
	defer cancel()
	if credentials := k.credentials.Load(); k.producer == nil || credentials != k.connectedWith {
		k.disconnect()
		p, err := k.connect(ctx, credentials)
		if err != nil {
			return k.failure(err)
		}
		k.producer = p
		k.connectedWith = credentials
	}
	err := k.checkCompaction(ctx, k.producer, m.events)
	if err == nil {
		err = k.producer.produce(ctx, m.events)
	}
	if err != nil {
		k.disconnect()
		return k.failure(err)
	}
	return nil
}

func (k *Kafka) connect(ctx context.Context, c *KafkaCredentials) (*producer, error) {
	// A silent broker must use up neither a whole attempt nor the beginning of every attempt.
	seeds := slices.Clone(k.cfg.Brokers)
	rand.Shuffle(len(seeds), func(i, j int) { seeds[i], seeds[j] = seeds[j], seeds[i] })
	options := []kgo.Opt{kgo.SeedBrokers(seeds...), kgo.DialTimeout(k.cfg.Timeout / 3)}
	if k.cfg.TLS {
		options = append(options, kgo.DialTLSConfig(&tls.Config{
			RootCAs: c.RootCAs, MinVersion: tls.VersionTLS12,
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c.Certificate, nil },
		}))
	}
	if k.cfg.SASL != "" {
		options = append(options, kgo.SASL(saslMechanisms[k.cfg.SASL](k.cfg.User, c.Password)))
	}
	return newProducer(ctx, k.cfg.Topic, options)
}

func (k *Kafka) disconnect() {
	if k.producer != nil {
		k.producer.client.Close()
		k.producer = nil
	}
}

func (k *Kafka) failure(err error) *failure {
	cause := kafkaCause(err)
	if cause == kafkaTimeout {
		err = fmt.Errorf("no acknowledgement in time: %w", err)
	}
	return &failure{cause: cause, err: fmt.Errorf("topic %s: %w", k.cfg.Topic, err)}
}

// The causes of a failed delivery to Kafka.
var (
	kafkaUnreachable = &cause{"unreachable", false, "check that the brokers run, and that this machine reaches --kafka-brokers and their advertised.listeners"}
	kafkaUntrusted   = &cause{"untrusted", false, "pass the certificate of the brokers' CA with --kafka-ca FILE"}
	kafkaCertificate = &cause{"certificate", false, "each broker needs a valid certificate for its address; if it has one, check this machine's clock"}
	kafkaHandshake   = &cause{"handshake", false, "the broker rejected the TLS handshake; pass a certificate that it trusts with --kafka-cert and --kafka-key"}
	kafkaClosed      = &cause{"closed", false, "unless the broker is restarting, check its port, and match --kafka-tls, --kafka-cert and --kafka-sasl to its listener; without TLS, pass --kafka-tls=false"}
	kafkaLogin       = &cause{"unauthorized", false, "check --kafka-user and --kafka-password-file, and that the listener offers the mechanism in --kafka-sasl"}
	kafkaForbidden   = &cause{"forbidden", false, "grant the relay's user the operations Write and DescribeConfigs on the topic"}
	kafkaNoTopic     = &cause{"not_found", false, "create the topic, or correct --kafka-topic; the relay creates no topics"}
	kafkaCompacted   = &cause{"compacted", false, "set the topic's cleanup.policy to delete, or choose another --kafka-topic; only --types stock allows compaction"}
	kafkaReplicas    = &cause{"replicas", false, "a partition has no leader, or fewer in-sync replicas than min.insync.replicas; start the missing brokers"}
	kafkaTimeout     = &cause{"timeout", false, "the events may have been stored; check the brokers, or raise --receiver-timeout"}
	kafkaTooLarge    = &cause{"too_large", true, "raise the topic's max.message.bytes; if single events fit, you can lower --max-page-bytes instead"}
	kafkaInvalid     = &cause{"invalid", true, "the broker rejects a record; see its log, and the topic's validation"}
	kafkaRejected    = &cause{"rejected", false, "see the broker's log"}
)

func kafkaCause(err error) *cause {
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return kafkaCauseOfCode(code)
	}
	network, _ := errors.AsType[*net.OpError](err)
	switch {
	case errors.Is(err, errCompacted):
		return kafkaCompacted
	case is[x509.UnknownAuthorityError](err):
		return kafkaUntrusted
	case is[*tls.CertificateVerificationError](err):
		return kafkaCertificate
	case network != nil && network.Op == "dial":
		return kafkaUnreachable
	case network != nil && network.Op == "remote error": // a TLS alert
		return kafkaHandshake
	case errors.Is(err, context.DeadlineExceeded), network != nil && network.Timeout():
		return kafkaTimeout
	}
	return kafkaClosed
}

func kafkaCauseOfCode(code *kerr.Error) *cause {
	switch code {
	case kerr.SaslAuthenticationFailed, kerr.UnsupportedSaslMechanism, kerr.IllegalSaslState:
		return kafkaLogin
	case kerr.TopicAuthorizationFailed, kerr.ClusterAuthorizationFailed:
		return kafkaForbidden
	case kerr.UnknownTopicOrPartition, kerr.UnknownTopicID, kerr.InvalidTopicException:
		return kafkaNoTopic
	case kerr.NotEnoughReplicas, kerr.NotEnoughReplicasAfterAppend, kerr.LeaderNotAvailable, kerr.NotLeaderForPartition:
		return kafkaReplicas
	case kerr.RequestTimedOut:
		return kafkaTimeout
	case kerr.MessageTooLarge, kerr.RecordListTooLarge:
		return kafkaTooLarge
	case kerr.InvalidRecord:
		return kafkaInvalid
	}
	return kafkaRejected
}
