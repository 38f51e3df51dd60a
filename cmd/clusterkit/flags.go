package main

import (
	"encoding"
	"fmt"
	"os"
	"reflect"
	"slices"

	"github.com/alecthomas/kong"

	"github.com/skshohagmiah/clusterkit/internal/util/setting"
)

// This file makes the parser read variables and lists as a node does, and leave every other argument as it is.

// BeforeReset is kong's hook before it reads the variables of flags. It trims them, and refuses one that was written
// for a shell, unless the command does not use it.
func (*cli) BeforeReset(ctx *kong.Context) error {
	for _, flag := range ctx.Flags() {
		isOverridden := slices.ContainsFunc(ctx.Path, func(given *kong.Path) bool {
			return given.Flag == flag || (given.Flag != nil && given.Flag == ctx.Model.HelpFlag)
		})
		for _, name := range flag.Envs {
			value, err := setting.Variable(name)
			if err == nil && value != os.Getenv(name) {
				err = os.Setenv(name, value)
			}
			if err != nil && !isOverridden {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return nil
}

// decodeList appends the items of a flag with the tag type:"list". They are strings, or can unmarshal text.
func decodeList(ctx *kong.DecodeContext, target reflect.Value) error {
	token, err := ctx.Scan.PopValue("list")
	if err != nil {
		return err
	}
	for _, text := range setting.List(fmt.Sprint(token.Value)) {
		item := reflect.New(target.Type().Elem())
		if parsed, ok := reflect.TypeAssert[encoding.TextUnmarshaler](item); !ok {
			item.Elem().SetString(text)
		} else if err := parsed.UnmarshalText([]byte(text)); err != nil {
			return err
		}
		target.Set(reflect.Append(target, item.Elem()))
	}
	return nil
}

// decodeExactString replaces kong's mapper for strings, which changes the bytes that are not UTF-8. A command
// would then write or delete another key. See scripts/dependencies/kong-replaces-invalid-utf8.sh.
func decodeExactString(ctx *kong.DecodeContext, target reflect.Value) error {
	token, err := ctx.Scan.PopValue("string")
	if err != nil {
		return err
	}
	target.SetString(fmt.Sprint(token.Value))
	return nil
}
