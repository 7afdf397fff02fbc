use super::*;

fn raw(text: &str) -> Box<RawValue> {
    RawValue::from_string(text.to_owned()).unwrap()
}

#[test]
fn lengths_of_strings_become_a_description() {
    let given = raw(r#"{"type":"string","minLength":1,"maxLength":9}"#);
    let expected = r#"{"type":"string","description":"minLength: 1, maxLength: 9"}"#;
    assert_eq!(for_output(&given), expected);
}

#[test]
fn structured_outputs_get_closed_objects_without_limits() {
    let given = r##"{
        "type": "object",
        "properties": {
            "default": {"type": ["object", "null"],
                "properties": {"n": {"type": "number", "maximum": 2.5}}},
            "minimum": {"type": "array", "items": {"$ref": "#/$defs/Item"}, "minItems": 1,
                "maxItems": 3, "description": "Items"},
            "map": {"type": "object", "additionalProperties": {"type": "string"}},
            "kind": {"enum": [{"type": "object"}], "default": null}
        },
        "required": ["minimum"],
        "$defs": {"Item": {"type": "object", "properties": {}}}
    }"##;
    let expected = concat!(
        r#"{"type":"object","properties":{"#,
        r#""default":{"type":["object","null"],"properties":{"n":{"type":"number","#,
        r#""description":"maximum: 2.5"}},"additionalProperties":false},"#,
        r##""minimum":{"type":"array","items":{"$ref":"#/$defs/Item"},"minItems":1,"##,
        r#""description":"Items (maxItems: 3)"},"#,
        r#""map":{"type":"object","additionalProperties":{"type":"string"}},"#,
        r#""kind":{"enum":[{"type":"object"}],"default":null}},"#,
        r#""required":["minimum"],"#,
        r#""$defs":{"Item":{"type":"object","properties":{},"additionalProperties":false}},"#,
        r#""additionalProperties":false}"#,
    );
    assert_eq!(for_output(&raw(given)), expected);
    let nullable = raw(r#"{"type":["string","null"],"enum":["F",null]}"#);
    assert_eq!(for_output(&nullable), r#"{"enum":["F",null]}"#);
}

fn nova(schema: &RawValue) -> String {
    let written = for_nova(Cow::Borrowed(schema), &mut { INLINED_MAX });
    written.get().to_owned()
}

#[test]
fn nova_gets_schemas_without_definitions() {
    let plain =
        raw(r#"{"type":"object","properties":{"b":{"minimum":1},"a":{}},"required":["b"]}"#);
    assert_eq!(nova(&plain), plain.get());
    let given = raw(r##"{
        "$schema": "http://json-schema.org/draft-07/schema#", "title": "Order", "type": "object",
        "properties": {"to": {"$ref": "#/definitions/Place", "description": "Where to"},
            "tree": {"$ref": "#/$defs/Tree"}, "odd": {"$ref": "#/$defs/None"}},
        "definitions": {"Place": {"type": "object", "description": "A place",
            "properties": {"at": {"$ref": "#/$defs/Point"}}}},
        "$defs": {"Point": {"type": "string"},
            "Tree": {"type": "object", "properties": {"left": {"$ref": "#/$defs/Tree"}}}},
        "additionalProperties": false}"##);
    let expected = concat!(
        r#"{"type":"object","properties":{"#,
        r#""to":{"description":"Where to","type":"object","properties":{"at":{"type":"string"}}},"#,
        r#""tree":{"type":"object","properties":{"left":{}}},"odd":{}}}"#,
    );
    assert_eq!(nova(&given), expected);
}

#[test]
fn hostile_schemas_stay_small() {
    // Each definition refers to the next one ten times.
    let many = |next: usize| vec![format!(r##"{{"$ref":"#/$defs/d{next}"}}"##); 10].join(",");
    let definitions: Vec<String> = (0..30)
        .map(|at| format!(r#""d{at}":{{"anyOf":[{}]}}"#, many(at + 1)))
        .collect();
    let given = format!(
        r##"{{"type":"object","properties":{{"a":{{"$ref":"#/$defs/d0"}}}},"$defs":{{{}}}}}"##,
        definitions.join(",")
    );
    let written = nova(&raw(&given)).len();
    assert!(written < INLINED_MAX, "{written} bytes");
    let deep = format!("{}{}", "[".repeat(10_000), "]".repeat(10_000));
    let deep = raw(&format!(r#"{{"$defs":{deep}}}"#));
    assert_eq!(for_output(&deep), deep.get());
    assert_eq!(nova(&deep), deep.get());
}
