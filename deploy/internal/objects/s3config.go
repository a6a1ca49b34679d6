package objects

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const (
	amazonEndpoint = "s3.amazonaws.com"

	// requestAttemptsMax is the number of attempts per request. It is small because callers retry.
	requestAttemptsMax = 2
)

func openBucket(u *url.URL) (Store, error) {
	// A secret key that contains a slash moves the "@" out of the host, so url.Parse finds no user.
	if strings.Contains(u.Host, ":") && strings.Contains(u.Path, "@") {
		return nil, errCredentialsInURL
	}
	if s3utils.CheckValidBucketName(u.Host) != nil || strings.Contains(u.Host, ":") || u.Fragment != "" {
		return nil, errors.New("an S3 URL must have the form s3://bucket/prefix?endpoint=https://host:port, with a valid bucket name")
	}
	prefix := strings.Trim(u.Path, "/")
	if prefix != "" {
		if checkName(prefix) != nil {
			return nil, errors.New(`the prefix in the S3 URL has an element that is empty, ".", ".." or reserved`)
		}
		prefix += "/"
	}
	query, err := parseQuery(u.RawQuery)
	if err != nil {
		return nil, err
	}
	endpoint, err := parseEndpoint(cmp.Or(query.Get("endpoint"), os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"), amazonEndpoint))
	if err != nil {
		return nil, err
	}
	creds, err := selectCredentials(query.Get("credentials"))
	if err != nil {
		return nil, err
	}
	transport, err := newTransport()
	if err != nil {
		return nil, err
	}
	options := &minio.Options{
		Creds:        creds,
		Secure:       endpoint.Scheme == "https",
		Transport:    transport,
		Region:       cmp.Or(query.Get("region"), os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")),
		BucketLookup: minio.BucketLookupPath,
		MaxRetries:   requestAttemptsMax,
	}
	if endpoint.Host == amazonEndpoint {
		options.BucketLookup = minio.BucketLookupAuto
	}
	client, err := minio.NewCore(endpoint.Host, options)
	if err != nil {
		return nil, fmt.Errorf("the S3 endpoint is invalid: %w", err)
	}
	return &bucket{client: client, transport: transport, name: u.Host, prefix: prefix, partBytes: partBytesMin}, nil
}

func parseQuery(raw string) (url.Values, error) {
	query, err := url.ParseQuery(raw)
	if err != nil {
		return nil, errors.New("the query of the S3 URL is malformed")
	}
	for key, values := range query {
		if key != "endpoint" && key != "region" && key != "credentials" {
			return nil, errors.New("the S3 URL has an unknown query parameter; the parameters are endpoint, region and credentials")
		}
		if len(values) != 1 || values[0] == "" {
			return nil, fmt.Errorf("the parameter %s of the S3 URL must have exactly one value", key)
		}
	}
	return query, nil
}

func parseEndpoint(endpoint string) (*url.URL, error) {
	if strings.Contains(endpoint, "@") {
		return nil, errCredentialsInURL
	}
	if !strings.Contains(endpoint, "://") {
		endpoint = "https://" + endpoint
	}
	u, err := url.Parse(endpoint)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "" ||
		(u.Path != "" && u.Path != "/") || u.RawQuery != "" || u.Fragment != "" {
		return nil, errors.New("the S3 endpoint must have the form https://host:port or http://host:port")
	}
	return u, nil
}

// selectCredentials returns the credentials for a value of the credentials parameter. It does not use the client's
// credential chain, because that chain hides errors and falls back to unsigned requests.
func selectCredentials(source string) (*credentials.Credentials, error) {
	switch source {
	case "iam":
		return credentials.NewIAM(""), nil
	case "none":
		return credentials.NewStatic("", "", "", credentials.SignatureAnonymous), nil
	case "":
	default:
		return nil, errors.New(`the parameter credentials of the S3 URL must be "iam" or "none"`)
	}
	env, _ := new(credentials.EnvAWS).RetrieveWithCredContext(nil)
	if (env.AccessKeyID == "") != (env.SecretAccessKey == "") {
		return nil, errors.New("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY must be set together")
	}
	if env.AccessKeyID != "" {
		return credentials.NewEnvAWS(), nil
	}
	creds := credentials.New(new(sharedFile))
	_, err := creds.GetWithContext(nil)
	return creds, err
}

// sharedFile reads the shared credentials file. It replaces the parser's errors, which can quote a secret key.
type sharedFile struct {
	credentials.FileAWSCredentials
}

func (f *sharedFile) RetrieveWithCredContext(c *credentials.CredContext) (credentials.Value, error) {
	value, err := f.FileAWSCredentials.RetrieveWithCredContext(c)
	if err != nil || value.AccessKeyID == "" {
		return credentials.Value{}, fmt.Errorf("no S3 credentials: AWS_ACCESS_KEY_ID is not set, and %s is unreadable or has no valid "+
			"profile %q; if the profile in ~/.aws/config uses SSO or credential_process, check that it still works; "+
			"to use an IAM role, add credentials=iam to the URL",
			cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), "~/.aws/credentials"), cmp.Or(os.Getenv("AWS_PROFILE"), "default"))
	}
	return value, nil
}
