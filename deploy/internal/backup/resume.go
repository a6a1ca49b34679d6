package backup

import (
	"cmp"
	"context"
	"slices"
)

// resumeFilesMax is how many of the newest change files are searched for an intact file.
const resumeFilesMax = 64

// resume returns the newest chain and its number. The chain is nil if there is none, or if it cannot be continued.
func (w *Writer) resume(ctx context.Context, previous head) (*chainWriter, int, error) {
	names, err := chainNames(ctx, w.target)
	if err != nil || len(names) == 0 {
		return nil, chainNumber(previous.Chain), err
	}
	name := names[len(names)-1]
	number := max(chainNumber(name), chainNumber(previous.Chain))
	c, err := loadChain(ctx, w.target, name, previous)
	if err != nil {
		return nil, number, err
	}
	if len(c.bases) == 0 {
		w.log.Error("the newest chain has no base; beginning a new chain", "chain", name)
		return nil, number, nil
	}
	base := c.bases[len(c.bases)-1]
	var listed spans
	var newest []changeFile
	var bytes int64
	for file, err := range listChanges(ctx, w.target, name, base.revision) {
		if err != nil {
			return nil, number, err
		}
		listed.add(file)
		newest, bytes = append(newest[max(0, len(newest)-resumeFilesMax+1):], file), bytes+file.size
	}
	meta, h, err := w.lastIntact(ctx, base, newest)
	if isFileError(err) {
		w.log.Error("the newest chain has no intact file to continue from; beginning a new chain", "error", err)
		return nil, number, nil
	} else if err != nil {
		return nil, number, err
	}
	if meta.encrypted() && w.config.Recipients.fingerprint() == "" {
		return nil, number, errUnencryptedWriter
	}
	if meta.Recipients != w.config.Recipients.fingerprint() {
		w.log.Warn("--encrypt-to has changed; beginning a new chain", "chain", name)
		return nil, number, nil
	}
	position := w.config.Recipients.mask(cmp.Or(h.File, base.name()), meta.Position)
	if c.head.Revision <= h.Revision {
		h.Time = later(h.Time, c.head.Time)
	} else {
		w.log.Warn("the newest files of the chain are lost; reading their revisions from the source again", "file", c.head.File)
		w.status.advance(c.head, c.head.Time)
	}
	authFiles, err := c.authFiles(ctx, w.target, nil)
	if err != nil {
		return nil, number, err
	}
	h.Auth = c.head.Auth
	h.History = c.head.History
	w.status.advance(h, h.Time)
	cw := newChainWriter(w, c.bases, position, h)
	if len(authFiles) > 0 {
		auth := authFiles[len(authFiles)-1]
		cw.auth.newest.Store(&auth)
		cw.auth.saved = auth.auth
		if _, err := checkBase(ctx, w.target, auth); err != nil {
			cw.auth.saved = "" // the first check replaces the file, which is corrupt, missing or pruned
		}
	}
	cw.bytesSinceBase.Store(bytes)
	cw.baseUnchecked = h.File != ""
	if len(listed) > 1 || len(listed) == 1 && listed[0].from > base.revision {
		cw.baseNeeded = "a change file is missing"
	}
	if err := cw.writeManifest(ctx); err != nil {
		return nil, number, err
	}
	w.log.Info("continuing the chain", "chain", name, "revision", position.Revision)
	return cw, number, nil
}

// lastIntact returns the header of the last intact change file, or that of the base if there is no such file.
func (w *Writer) lastIntact(ctx context.Context, base baseFile, files []changeFile) (dataMeta, head, error) {
	for _, file := range slices.Backward(files) {
		var meta dataMeta
		data, err := getBytes(ctx, w.target, file.name(), file.size)
		if err == nil {
			meta, err = checkChanges(file, data, nil)
		}
		if !isFileError(err) {
			return meta, head{Chain: file.chain, Revision: file.last, File: file.name(), Time: file.lastTime}, err
		}
		w.status.errors.Inc()
		w.log.Warn("reading a change file failed; continuing from an earlier file", "error", err)
	}
	meta, err := checkBase(ctx, w.target, base)
	return meta, head{Chain: base.chain, Revision: base.revision, Time: base.time}, err
}
