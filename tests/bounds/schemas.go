// Reads the protobuf descriptors, and builds messages from templates.

package main

import (
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

const sessionStream = "native/Sessions/Stream"

// methods has the gRPC methods by kind, such as native/Kv/Put.
var methods = map[string]protoreflect.MethodDescriptor{}

func readSchemas() error {
	folder := filepath.Join(*checkout, "proto")
	native, _ := fs.Glob(os.DirFS(folder), "oarlock/v1/*.proto")
	etcd, _ := fs.Glob(os.DirFS(folder), "etcd/*.proto")
	protoc := exec.Command("protoc", slices.Concat([]string{"--include_imports", "-o/dev/stdout"}, native, etcd)...)
	protoc.Dir = folder
	protoc.Stderr = os.Stderr
	encoded, err := protoc.Output()
	if err != nil {
		return fmt.Errorf("protoc: %w", err)
	}

	var set descriptorpb.FileDescriptorSet
	if err := proto.Unmarshal(encoded, &set); err != nil {
		return err
	}
	files, err := protodesc.NewFiles(&set)
	if err != nil {
		return err
	}

	for file := range files.RangeFiles {
		api := "etcd"
		if file.Package() == "oarlock.v1" {
			api = "native"
		}
		for index := range file.Services().Len() {
			service := file.Services().Get(index)
			for index := range service.Methods().Len() {
				method := service.Methods().Get(index)
				methods[fmt.Sprintf("%s/%s/%s", api, service.Name(), method.Name())] = method
			}
		}
	}
	return nil
}

// schemaKinds returns a kind for each method, and for each operation on a session's stream.
func schemaKinds() (kinds []string) {
	for kind := range methods {
		kinds = append(kinds, kind)
	}
	operations := methods[sessionStream].Input().Fields().ByName("ops").Message().Oneofs().ByName("op").Fields()
	for index := range operations.Len() {
		kinds = append(kinds, "stream/"+string(operations.Get(index).Name()))
	}
	return kinds
}

func methodOf(kind string) protoreflect.MethodDescriptor {
	if strings.HasPrefix(kind, "stream/") {
		return methods[sessionStream]
	}
	name, _, _ := strings.Cut(strings.TrimPrefix(kind, "json/"), ",")
	return methods[name]
}

func methodPath(method protoreflect.MethodDescriptor) string {
	return fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name())
}

// parseRequest reads protobuf's text format. The bytes "random:N" and "zeros:N" stand for N such bytes.
func parseRequest(method protoreflect.MethodDescriptor, text string) (proto.Message, error) {
	message := dynamicpb.NewMessage(method.Input())
	if err := prototext.Unmarshal([]byte(text), message); err != nil {
		return nil, fmt.Errorf("%s: %w", method.FullName(), err)
	}
	fillValues(message)
	return message, nil
}

func fillValues(message protoreflect.Message) {
	for field, value := range message.Range {
		switch {
		case field.Message() != nil && field.IsList():
			for index := range value.List().Len() {
				fillValues(value.List().Get(index).Message())
			}
		case field.Message() != nil:
			fillValues(value.Message())
		case field.Kind() == protoreflect.BytesKind && !field.IsList():
			content, digits, _ := strings.Cut(string(value.Bytes()), ":")
			size, _ := strconv.Atoi(digits)
			switch content {
			case "random":
				message.Set(field, protoreflect.ValueOfBytes(randomBytes(size)))
			case "zeros":
				message.Set(field, protoreflect.ValueOfBytes(make([]byte, size)))
			}
		}
	}
}

func randomBytes(size int) []byte {
	value := make([]byte, size)
	rand.Read(value)
	return value
}

// repeat returns copies of a template, in which # counts from 1.
func repeat(count int, template string) string {
	var text strings.Builder
	for index := range count {
		text.WriteString(strings.ReplaceAll(template, "#", strconv.Itoa(index+1)) + " ")
	}
	return text.String()
}

// below returns the fields that select the keys in a folder.
func below(folder string) string { return fmt.Sprintf(`key:"%s/" range_end:"%[1]s0" `, folder) }
