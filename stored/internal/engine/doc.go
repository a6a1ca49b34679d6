// Package engine has the store's own vocabulary of rows, readers and positions, and the code that calls
// any engine. The public package stored/engine defines what an engine does.
//
// Packages badger, pebble and memory are the built-in engines, and each documents its layout. Package format1
// reads the engines of data format 1, which held the values too. Package longkey adds keys of any length.
package engine
