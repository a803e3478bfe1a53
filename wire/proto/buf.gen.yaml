# npm run generate -- proto. JavaScript with declarations, because generated TypeScript has enums, which do not erase.
version: v2
clean: true
plugins:
  - local: protoc-gen-es
    out: gen
    opt:
      - target=js+dts
      - import_extension=js
      # The package of protovalidate brings its own.
      - rewrite_imports=./buf/validate/*_pb.js:@bufbuild/protovalidate/gen
