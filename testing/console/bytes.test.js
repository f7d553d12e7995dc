// How the key browser shows bytes, and keeps them in its address.

import assert from "node:assert/strict";
import { test } from "node:test";
import { parseFragment, toFragment } from "../../router/console/address.js";
import {
  decodeName,
  encode,
  encodeName,
  hexDump,
  indentJson,
  isBinary,
  normalize,
  valueText,
} from "../../router/console/bytes.js";

test("JSON is indented without any change to its numbers, strings or members", () => {
  const value = { a: [1, {}, [], { 'b\\",:{ ': null }], c: "\\" };
  assert.equal(indentJson(JSON.stringify(value)), JSON.stringify(value, null, 2));
  const exact = '{"2":12345678901234567890,"1":1.10,"1":[1e999,-0,"\\u0041"]}';
  assert.equal(indentJson(exact).replace(/\s/g, ""), exact);
});

test("invalid and deeply nested JSON is left alone", () => {
  for (const text of ["", "12", '{"a":', "[1,]", "[".repeat(50_000) + "]".repeat(50_000)]) {
    assert.equal(indentJson(text), undefined);
  }
});

test("invisible characters are escaped, and binary data is dumped with its offsets", () => {
  assert.equal(decodeName(encode("\ufeffé\\\n")), "\\xef\\xbb\\xbfé\\\\\\n");
  assert.equal(valueText({ text: "a\\\r\n\u202e" }), "a\\\r\n\\xe2\\x80\\xae");
  assert.deepEqual([{ text: "é\n" }, { text: "\0" }, { base64: "/w==" }].map(isBinary), [
    false,
    true,
    true,
  ]);
  assert.match(hexDump({ base64: "/wBB" }, 256), /^00000100 {2}ff 00 41 +\.\.A$/);
});

test("every byte of a key survives the address and its escaped name", () => {
  const single = Array.from({ length: 256 }, (_, byte) => `%${byte.toString(16).padStart(2, "0")}`);
  for (const key of ["", ...single, single.join(""), encode("\\x41 %41 😀")].map(normalize)) {
    assert.deepEqual(parseFragment(toFragment({ key })), { key });
    assert.equal(normalize(encodeName(decodeName(key))), key);
  }
  assert.equal(toFragment(parseFragment("#keys?other=1&key=100%+#")), "#keys?key=100%25%2B%23");
});
