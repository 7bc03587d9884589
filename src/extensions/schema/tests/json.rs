//! JSON Schema: stored text, references, compatibility and payloads.

use super::{body, check_change, fails, parse, parse_with, reasons, round_trip, stored};
use crate::Format::Json;
use crate::{Level, Policy, imports};

/// The tables use single quotes.
fn json(text: &str) -> String {
    text.replace('\'', "\"")
}

#[track_caller]
fn check(old: &str, new: &str, refusal: &str) {
    check_change(Json, &json(old), &json(new), &json(refusal));
}

#[test]
fn scenario_05_reordered_keys_are_equal_only_when_normalised() {
    let one = json("{ 'title': 'T', 'properties': {'b': {'minimum': 1.50}, 'a': true} }");
    let other = json("{'properties':{'a':true,'b':{'minimum':1.50}},'title':'T'}");
    assert_eq!(stored(Json, &one, false), one.replace(' ', ""));
    assert_eq!(stored(Json, &one, true), other);
    assert_eq!(parse(Json, &one).record_name(&[]).as_deref(), Some("T"));
}

#[test]
fn every_draft_loads_and_an_invalid_schema_has_a_line() {
    for (draft, keywords) in [
        ("http://json-schema.org/draft-04/schema#", "'maximum':1,'exclusiveMaximum':true"),
        ("http://json-schema.org/draft-06/schema#", "'exclusiveMaximum':1"),
        ("https://json-schema.org/draft-07/schema", "'exclusiveMaximum':1"),
        (
            "https://json-schema.org/draft/2019-09/schema",
            "'$ref':'#/$defs/a','$defs':{'a':{'maximum':0}}",
        ),
        (
            "https://json-schema.org/draft/2020-12/schema",
            "'$ref':'#a','$defs':{'a':{'$anchor':'a','maximum':0}}",
        ),
        ("https://example.com/own", "'maximum':0"),
    ] {
        let schema = parse(Json, &json(&format!("{{'$schema':'{draft}',{keywords}}}")));
        assert!(schema.validate(&body(b"0")).is_ok() && schema.validate(&body(b"1")).is_err());
    }
    for (text, words) in [
        ("{'properties':{\n'a':{'type':'text'}}}", "line 2, column 13"),
        ("{\n'required':true}", "line 2, column 12"),
        ("{\n'pattern':'('}", "line 2"),
        ("{'$ref':'#/definitions/a'}", "/definitions/a"),
        ("[]", "line 1"),
    ] {
        fails(parse_with(Json, &json(text), &[]), words);
    }
}

#[test]
fn references_are_found_by_the_name_in_the_ref() {
    for (id, name) in [
        ("", "address.json"),
        ("", "./common/my address.json"),
        ("", "https://example.com/address"),
        ("'$id':'https://example.com/a/order.json',", "../address.json"),
        ("'$id':'order.json',", "com.example.Address"),
    ] {
        let address = name.replace(' ', "%20");
        let text =
            json(&format!("{{{id}'properties':{{'a':{{'$ref':'{address}#/definitions/zip'}}}}}}"));
        assert_eq!(imports(Json, &text), [address]);
        let with = |kind: &str| {
            let other = json(&format!("{{'definitions':{{'zip':{{'type':'{kind}'}}}}}}"));
            parse_with(Json, &text, &[(name, &other)]).unwrap_or_else(|e| panic!("{name}: {e}"))
        };
        fails(with("integer").validate(&body(br#"{"a":1.5}"#)), "field a: 1.5 is not of type");
        assert_eq!(
            reasons(&with("number"), &with("integer"), Level::Full, Policy::Strict).len(),
            1
        );
    }
}

#[test]
fn looser_keywords_are_allowed_and_tighter_ones_refused() {
    for (tight, loose, refusal) in [
        ("{'maximum':1}", "{'maximum':2}", "maximum is 1 in the new schema, but 2 in the old"),
        ("{'maximum':9007199254740992}", "{'maximum':9007199254740993}", "maximum"),
        ("{'minimum':1}", "{}", "minimum is 1 in the new schema, but absent"),
        ("{'exclusiveMinimum':1}", "{'minimum':1}", "exclusiveMinimum"),
        ("{'multipleOf':0.3}", "{'multipleOf':0.1}", "multipleOf"),
        ("{'maxLength':1}", "{'maxLength':2}", "maxLength"),
        ("{'minLength':2}", "{'minLength':1}", "minLength"),
        ("{'maxItems':1}", "{}", "maxItems"),
        ("{'minItems':1}", "{'minItems':0}", "minItems"),
        ("{'maxProperties':1}", "{'maxProperties':2}", "maxProperties"),
        ("{'minProperties':1}", "{}", "minProperties"),
        ("{'uniqueItems':true}", "{'uniqueItems':false}", "uniqueItems"),
        ("{'pattern':'a'}", "{}", "pattern is 'a'"),
        ("{'type':'integer'}", "{'type':'number'}", "allows the type number"),
        ("{'type':'string'}", "{'type':['null','string']}", "allows the type null"),
        ("{'enum':['a',1]}", "{'enum':[1.0,'b','a']}", "the old schema allows 'b'"),
        ("{'const':'a'}", "{'type':'string'}", "only listed values"),
        (
            "{'oneOf':[{'type':'null'}]}",
            "{'oneOf':[{'type':'string'},{'type':'null'}]}",
            "no branch",
        ),
        ("{'type':'string'}", "{'oneOf':[{'type':'null'},{'type':'string'}]}", "the type null"),
        (
            "{'type':['null','string']}",
            "{'anyOf':[{'type':'null'},{'type':'string'},{'type':'array'}]}",
            "array",
        ),
        (
            "{'oneOf':[{'minimum':1},{'maximum':2}]}",
            "{'anyOf':[{'minimum':1},{'maximum':2}]}",
            "has oneOf",
        ),
        ("{'allOf':[{'minimum':1},{'maximum':2}]}", "{'allOf':[{'maximum':2}]}", "minimum"),
        ("{'not':{'type':'number'}}", "{'not':{'type':'integer'}}", "excludes more"),
        ("{'required':['a','b']}", "{'required':['b']}", "requires the property 'a'"),
        ("{'dependencies':{'a':['b']}}", "{}", "'a' requires 'b'"),
        ("{'items':{'type':'integer'}}", "{'items':{'type':'number'}}", "[]: "),
        ("{'items':[{},{}],'additionalItems':false}", "{'items':[{},{}]}", "no value here"),
        ("{'additionalProperties':false}", "{}", "additionalProperties: "),
        (
            "{'patternProperties':{'^x':{'maximum':1}}}",
            "{'patternProperties':{'^x':{}}}",
            "maximum",
        ),
        ("false", "true", "no value"),
    ] {
        check(tight, loose, "");
        check(loose, tight, refusal);
    }
    check("{'pattern':'a'}", "{'pattern':'b'}", "pattern is 'b' in the new schema, but 'a'");
    check("{'type':'string'}", "{'type':'string','maximum':1,'title':'T','format':'date'}", "");
}

#[test]
fn scenario_09_an_open_object_may_not_gain_a_property() {
    let object = |properties: &str, rest: &str| {
        format!("{{'type':'object','properties':{{{properties}}}{rest}}}")
    };
    let a = "'a':{'type':'string'}";
    let ab = "'a':{'type':'string'},'b':{'type':'string'}";
    let closed = ",'additionalProperties':false";
    let required = ",'additionalProperties':false,'required':['b']";
    check(
        &object(a, ""),
        &object(ab, ""),
        "restricts the property 'b', but the old schema is open",
    );
    check(&object(a, ""), &object(&format!("{a},'b':{{'title':'any'}}"), ""), "");
    check(&object(a, closed), &object(ab, closed), "");
    check(&object(ab, ""), &object(a, ""), "");
    check(&object(ab, closed), &object(a, closed), "is closed and lacks the property 'b'");
    check(&object(a, closed), &object(ab, required), "requires the property 'b' without a default");
    check(&object(a, closed), &object(&format!("{a},'b':{{'default':1}}"), required), "");
    check(&object(a, ",'additionalProperties':{'type':'string'}"), &object(ab, ""), "");
    check(
        &object(a, &format!("{closed},'patternProperties':{{'^b':{{'type':'null'}}}}")),
        &object(ab, ""),
        "b: ",
    );

    let lenient = |new: &str| {
        let old = parse(Json, &json(&object(a, "")));
        let new = parse(Json, &json(new));
        reasons(&new, &old, Level::Full, Policy::Lenient).is_empty()
    };
    assert!(lenient(&object(ab, "")) && !lenient(&object(ab, ",'required':['b']")));
}

#[test]
fn recursive_schemas_are_compared_and_validated() {
    let tree = |kind: &str| {
        format!("{{'properties':{{'kids':{{'items':{{'$ref':'#'}}}},'n':{{'type':'{kind}'}}}}}}")
    };
    check(&tree("integer"), &tree("number"), "");
    check(&tree("number"), &tree("integer"), "n: the old schema allows the type number");
    let schema = parse(Json, &json(&tree("number")));
    let value = r#"{"n":12345678901234567890123.10,"kids":[{"n":9007199254740993}]}"#;
    assert_eq!(round_trip(&schema, &value.replace(',', ",\n ")), value);
    fails(
        schema.encode(br#"{"kids":[{},{"n":"x"}]}"#, &[]),
        "field kids[1].n: \"x\" is not of type",
    );
    fails(schema.validate(&body(b"{")), "invalid JSON");
    let not_blank = parse(Json, r#"{"pattern":"^(?!\\s*$).+"}"#);
    assert!(not_blank.encode(br#""a""#, &[]).is_ok() && not_blank.encode(br#"" ""#, &[]).is_err());
}

#[test]
fn patterns_are_read_as_javascript_reads_them() {
    for (pattern, valid, invalid) in [
        (r"^[\w-.]+@[\w-.]+$", "a-b.c@d", "a,b@d"),
        (r"^[+-\d]{2}$", "-1", ",1"),
        (r"^\<a\>$", "<a>", "a"),
        (r"^{\p{L}+}$", "{é}", "é"),
    ] {
        let text =
            serde_json::json!({ "properties": { "default": { "pattern": pattern } } }).to_string();
        let fits = |value| {
            parse(Json, &text)
                .encode(serde_json::json!({ "default": value }).to_string().as_bytes(), &[])
                .is_ok()
        };
        assert_eq!(
            (fits(valid), fits(invalid), stored(Json, &text, false)),
            (true, false, text.clone())
        );
    }
}

#[test]
fn unevaluated_keywords_and_counts_of_contains_are_compared() {
    let id = r#""properties":{"id":{"type":"string"}}"#;
    let note = r#""properties":{"id":{"type":"string"},"note":{"type":"string"}}"#;
    let closed = r#""unevaluatedProperties":false"#;
    for (both, old, new, refusal) in [
        (closed, id, note, ""),
        (closed, note, id, "is closed and lacks"),
        (
            &format!(r#"{closed},"allOf":[{{"properties":{{"note":true}}}}]"#),
            id,
            note,
            "restricts the property",
        ),
        (
            r#""unevaluatedItems":false"#,
            r#""prefixItems":[true]"#,
            r#""prefixItems":[true,{"type":"null"}]"#,
            "",
        ),
        (
            r#""unevaluatedItems":false"#,
            r#""prefixItems":[true,true]"#,
            r#""prefixItems":[true]"#,
            "allows no value",
        ),
        (
            r#""contains":{"const":1}"#,
            r#""maxContains":9"#,
            r#""minContains":3"#,
            "minContains is 3",
        ),
    ] {
        let [old, new] = [old, new].map(|own| {
            format!(r#"{{"$schema":"https://json-schema.org/draft/2020-12/schema",{both},{own}}}"#)
        });
        check_change(Json, &old, &new, refusal);
    }
}

#[test]
fn a_stored_schema_keeps_the_mistakes_that_had_no_effect() {
    let draft_4 = r#""$schema":"http://json-schema.org/draft-04/schema#""#;
    let modern = r#""$schema":"https://json-schema.org/draft/2020-12/schema""#;
    for (draft, mistake) in [
        (modern, r#""if":{"pattern":"("}"#),
        (modern, r#""uniqueItems":"yes""#),
        (modern, r#""contentEncoding":1,"contentMediaType":[]"#),
        (draft_4, r#""exclusiveMaximum":3"#),
    ] {
        let part = format!(r#"{{{draft},"maximum":5,{mistake}}}"#);
        let text =
            format!(r##"{{{draft},"allOf":[{{"$ref":"#/parts/a"}}],"parts":{{"a":{part}}}}}"##);
        assert!(parse_with(Json, &text, &[]).is_err(), "{mistake}");
        let stored = crate::Schema::parse_registered(&super::source(Json, &text), &|_| None);
        let stored = stored.expect(mistake);
        assert!(stored.stored(false).text.contains(mistake), "{mistake}");
        // A new schema may refer to a stored one.
        let referring = format!(r#"{{{draft},"allOf":[{{"$ref":"part"}}]}}"#);
        for schema in [stored, parse_with(Json, &referring, &[("part", &part)]).expect(mistake)] {
            assert_eq!(schema.validate(&body(b"5")), Ok(()), "{mistake}");
            fails(schema.validate(&body(b"6")), "maximum");
        }
    }
}
