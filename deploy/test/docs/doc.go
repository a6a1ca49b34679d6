// Package docs tests the repository's Markdown files, and its layout with the rules of deploy/test/lint.
//
// The references of every file are checked by a plain "go test": links and their anchors, paths of
// sources, and names of tests.
//
// With QUARTET_TESTS=docs, TestDocs also runs the commands of the manual. A script in
// testdata/walks is called a walk. It quotes a code block as {{page: words}}, where page is the
// file name without ".md" and the words occur in exactly one block of that page. Between the
// blocks, the walk does what the prose tells the reader to do. Every block that has no language or
// the language "sh" must be quoted by a walk, unless another test covers it. Mark other blocks with
// another language, such as "text".
package docs
