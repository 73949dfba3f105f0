//! The syntax of `--select`. tests/lvm/select.sh compares its meaning with LVM2.

use lvm2_format::selection::{Comparison, Expression, MAX_DEPTH, OPERATORS, Operand, parse};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const GOLDEN: [(&str, &str); 6] = [
    ("a=1,b!=2#c>=3g", r#"a = "1" && b != "2" || c >= "3g""#),
    (" a=1 && ( b<2 || !(c=~^x|y$) ) ", r#"a = "1" && ( b < "2" || !c =~ "^x|y$" )"#),
    ("t={a,'b c'}||t=[a||b]||t=[]", r#"t = {"a" && "b c"} || t = {"a" || "b"} || t = [""]"#),
    ("time since '2026-01-02 03:04'", r#"time >= "2026-01-02 03:04""#),
    ("a=~(x,y),b=", ""),
    ("a=,b='ü\"'", r#"a = "" && b = 'ü"'"#),
];

fn reads_back(text: &str) {
    if let Ok(expression) = parse(text) {
        assert_eq!(parse(&expression.to_string()), Ok(expression), "{text}");
    }
}

#[test]
fn known_selections_are_read_and_every_truncation_is_read_or_refused() {
    for (text, wanted) in GOLDEN {
        assert_eq!(parse(text).map(|it| it.to_string()).unwrap_or_default(), wanted);
        text.char_indices().for_each(|(at, _)| reads_back(&text[..at]));
    }
}

#[test]
fn mistakes_are_refused() {
    for text in ["", "a", "=1", "a=1 b=2", "(a=1", "a=1)", "a='x", "a={x,y||z}", "a=[x}", "a=1&&", "!"] {
        assert!(parse(text).is_err(), "{text}");
    }
}

#[test]
fn depth_has_a_limit_and_length_has_none() {
    let nested = |depth| parse(&format!("{}a=1{}", "(".repeat(depth), ")".repeat(depth)));
    assert!(nested(MAX_DEPTH).is_ok());
    for refused in [nested(MAX_DEPTH + 1), nested(1_000_000), parse(&"!".repeat(1_000_000))] {
        assert_eq!(refused.unwrap_err().what, "nested more than 64 deep");
    }
    assert!(parse(&vec!["a=1"; 100_000].join("||")).is_ok());
}

fn expression() -> impl Strategy<Value = Expression> {
    let word = "[ -&(-~ü]{0,6}";
    let operand = prop_oneof![
        word.prop_map(Operand::Word),
        vec(word, 1..4).prop_map(Operand::Exactly),
        vec(word, 1..4).prop_map(Operand::AllOf),
        vec(word, 2..4).prop_map(Operand::AnyOf),
    ];
    let leaf = ("[a-z_]{1,8}", 0..OPERATORS.len(), operand, word).prop_map(|(field, at, operand, regex)| {
        let operator = OPERATORS[at].1;
        let operand = if operator.takes_regex() { Operand::Word(regex) } else { operand };
        Expression::Leaf(Comparison { field, operator, operand })
    });
    leaf.prop_recursive(5, 30, 3, |inner| {
        prop_oneof![
            inner.clone().prop_map(|inner| Expression::Not(Box::new(inner))),
            vec(inner.clone(), 2..4).prop_map(Expression::All),
            vec(inner, 2..4).prop_map(Expression::Any),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn an_expression_reads_back_as_it_was_written(expression in expression()) {
        prop_assert_eq!(parse(&expression.to_string()), Ok(expression));
    }

    #[test]
    fn what_is_accepted_reads_back(text in r#"[!(]?a(=|=~)[a=~'" ,#|&(){}\[\]]{0,10}"#) {
        reads_back(&text);
    }
}
