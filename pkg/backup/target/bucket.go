package target

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/cairn-os/cairn/pkg/config"
)

const (
	// partSize is all that an upload keeps in memory. S3 allows 10,000 parts, so a backup can have 80 GB.
	partSize = 8 << 20
	// tries is how often a request is sent. The scheduler repeats a whole backup.
	tries = 3
	// abortLimit is the time for removing a failed upload.
	abortLimit = 20 * time.Second
)

// bucket is a Target in S3.
type bucket struct {
	client *minio.Core
	name   string
	prefix string // empty, or ends with a slash
}

func openBucket(c *config.Config, progress func()) (Target, error) {
	s3 := c.Cairn.Backup.S3
	transport, err := newTransport(c, progress)
	if err != nil {
		return nil, err
	}
	lookups := map[string]minio.BucketLookupType{"dns": minio.BucketLookupDNS, "path": minio.BucketLookupPath}
	client, err := minio.NewCore(s3.URL().Host, &minio.Options{
		Creds: credentials.NewStaticV4(s3.AccessKey, s3.SecretKey, s3.SessionToken), Secure: s3.URL().Scheme == "https",
		Region: s3.Region, BucketLookup: lookups[s3.BucketLookup], Transport: transport, MaxRetries: tries,
	})
	if err != nil {
		return nil, fmt.Errorf("cairn.backup.s3: %w", err)
	}
	return bucket{client, s3.Bucket, strings.TrimPrefix(strings.Trim(s3.Folder, "/")+"/", "/")}, nil
}

// Put always makes a multipart upload. Its length need not be known, and the object appears only with the last request.
func (b bucket) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	key := b.prefix + name
	id, err := b.client.NewMultipartUpload(ctx, b.name, key, minio.PutObjectOptions{})
	if err != nil {
		return fmt.Errorf("begin the upload: %w", err)
	}
	u := &upload{ctx: ctx, bucket: b, key: key, id: id}
	if err = write(u); err == nil {
		err = u.complete()
	}
	if err != nil {
		cleaning, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortLimit)
		defer cancel()
		_ = b.client.AbortMultipartUpload(cleaning, b.name, key, id) // or else the next Sweep does
		if u.completing {
			_ = b.Remove(cleaning, name) // a simple server that ran full may have kept the beginning
		}
	}
	return err
}

// upload sends what is written to it, one part at a time.
type upload struct {
	ctx     context.Context
	bucket  bucket
	key, id string
	buffer  []byte
	parts   []minio.CompletePart
	err     error // of the part that failed
	// completing says that the server was told to join the parts.
	completing bool
}

func (u *upload) Write(p []byte) (written int, err error) {
	for written < len(p) && u.err == nil {
		if len(u.buffer) == partSize {
			u.sendPart()
			continue
		}
		if u.buffer == nil {
			u.buffer = make([]byte, 0, partSize)
		}
		n := min(len(p)-written, partSize-len(u.buffer))
		u.buffer, written = append(u.buffer, p[written:written+n]...), written+n
	}
	return written, u.err
}

// sendPart empties the buffer, or sets u.err. The server verifies both checksums; buckets with object lock demand MD5.
func (u *upload) sendPart() {
	number, md, sha := len(u.parts)+1, md5.Sum(u.buffer), sha256.Sum256(u.buffer)
	part, err := u.bucket.client.PutObjectPart(u.ctx, u.bucket.name, u.key, u.id, number, bytes.NewReader(u.buffer), int64(len(u.buffer)),
		minio.PutObjectPartOptions{Md5Base64: base64.StdEncoding.EncodeToString(md[:]), Sha256Hex: hex.EncodeToString(sha[:]), DisableContentSha256: true})
	if err != nil {
		u.err = fmt.Errorf("upload part %d: %w", number, err)
		return
	}
	u.buffer, u.parts = u.buffer[:0], append(u.parts, minio.CompletePart{PartNumber: number, ETag: part.ETag})
}

func (u *upload) complete() error {
	if u.err == nil {
		u.sendPart()
	}
	if u.err != nil {
		return u.err
	}
	u.completing = true
	_, err := u.bucket.client.CompleteMultipartUpload(u.ctx, u.bucket.name, u.key, u.id, u.parts, minio.PutObjectOptions{})
	if minio.ToErrorResponse(err).Code == minio.NoSuchUpload { // the answer to a repeated request; the first one had the cause
		return fmt.Errorf("the server has dropped the upload, and may be full: %w", err)
	}
	if err != nil {
		return fmt.Errorf("complete the upload: %w", err)
	}
	return nil
}

func (b bucket) List(ctx context.Context) (all []File, err error) {
	for object := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: b.prefix}) {
		if object.Err != nil {
			return nil, b.listError(object.Err)
		}
		if f, ok := parse(strings.TrimPrefix(object.Key, b.prefix), object.Size); ok {
			all = append(all, f)
		}
	}
	return all, ctx.Err()
}

// listError wraps fs.ErrPermission if the machine lacks the right to list the bucket.
func (b bucket) listError(err error) error {
	if minio.ToErrorResponse(err).Code == minio.AccessDenied {
		err = fs.ErrPermission
	}
	return fmt.Errorf("list bucket %s: %w", b.name, err)
}

func (b bucket) Mark(ctx context.Context, cluster string) error {
	md := md5.Sum([]byte(markText))
	_, err := b.client.PutObject(ctx, b.name, b.prefix+markPrefix+cluster, strings.NewReader(markText), int64(len(markText)),
		base64.StdEncoding.EncodeToString(md[:]), "", minio.PutObjectOptions{DisableContentSha256: true})
	return err
}

// Marked lists the bucket, because a machine needs no right to read from it.
func (b bucket) Marked(ctx context.Context, cluster string) (bool, error) {
	for object := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: b.prefix + markPrefix + cluster}) {
		if object.Err != nil {
			return false, b.listError(object.Err)
		}
		return true, nil
	}
	return false, ctx.Err()
}

func (b bucket) Get(ctx context.Context, name string, w io.Writer) error {
	body, _, _, err := b.client.GetObject(ctx, b.name, b.prefix+name, minio.GetObjectOptions{})
	if err == nil {
		defer body.Close() // read only
		_, err = io.Copy(w, body)
	}
	if err != nil {
		return fmt.Errorf("download %s: %w", name, err)
	}
	return nil
}

func (b bucket) Remove(ctx context.Context, name string) error {
	if err := b.client.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{}); err != nil {
		return fmt.Errorf("remove %s: %w", name, err)
	}
	return nil
}

func (b bucket) Sweep(ctx context.Context, installation string) error {
	const most = 1000 // a later Sweep finds the rest
	// Without a delimiter rclone lists none.
	list, err := b.client.ListMultipartUploads(ctx, b.name, b.prefix, "", "", "/", most)
	if code := minio.ToErrorResponse(err).Code; code == minio.NoSuchUpload || code == minio.NotImplemented {
		return nil // some servers say so if there is none
	}
	if err != nil {
		return fmt.Errorf("list unfinished uploads: %w", err)
	}
	for _, u := range list.Uploads {
		if !madeBy(strings.TrimPrefix(u.Key, b.prefix), installation) {
			continue
		}
		if err := b.client.AbortMultipartUpload(ctx, b.name, u.Key, u.UploadID); err != nil {
			return fmt.Errorf("remove the unfinished upload %s: %w", u.Key, err)
		}
	}
	return nil
}
