//! Tests of the template language and its limits.

use super::*;

fn text(source: &str) -> Result<String, (usize, String)> {
    let one = |index| member("db", (index, "h"), Value::from_pairs([("sql", 5432)]), true, None);
    let peers: Value = (0..3).map(one).collect();
    Engine::strict().render(source, &context! { instance => one(1), peers })
}

#[test]
fn rewriting_keeps_the_meaning() {
    for (source, expected) in [
        ("{{ instance.address }}:{{instance.ports['sql']}}\n", "db-1.db.holdfast:5432\n"),
        (
            "{% for p in peers if p != instance %}{{ p.index }}\
             {{ ',' if not loop.last }}{% endfor %}",
            "0,2",
        ),
        ("{{ peers | map(attribute='name') | join(',') }}", "db-0,db-1,db-2"),
        ("{{ peers[1:] | join(' ', attribute='ports.sql') }}", "5432 5432"),
        ("{{ [10, 9]|sort|join(',') }} {{ {'a': 1, 'b': 2}|length }}", "9,10 2"),
        (&format!("{{% set a = [] %}}{}{{{{ a }}}}", "{% set a = a[:] + a %}".repeat(2000)), "[]"),
        ("{{ peers | selectattr('zone', 'defined') | list }}", "[]"),
        ("{{ peers | map(attribute='zone', default='a') | unique | list | tojson }}", "[\"a\"]"),
        ("{{ peers | rejectattr('index', 'eq', 1) | list | length }}", "2"),
        ("{{ 100 * instance.index + 2 * -peers[2].index * (1 + 1) ** 2 }}", "84"),
        ("{{ '-' * peers|length }} {{ 2 * 1.5 -}}  !", "--- 3.0!"),
        ("{% set a, b = [1, 2] %}{% set c %}{{ a + b }}{% endset %}{{ c }}", "3"),
        ("{% for k, v in instance.ports|items -%} {{ k }}={{ v }}{%- endfor %}", "sql=5432"),
        ("{% if x is not defined and 4 not in range(4) %}{{ x|default('é') }}{% endif %}", "é"),
        ("{% if false %}a{% elif instance.index == 1 %}b{% else %}c{% endif %}", "b"),
        (
            "{{ {'a': {'b': '}}\\''}}.a.b }}{# {{ #}{% raw %}${#x} {{ y }}{% endraw %}",
            "}}'${#x} {{ y }}",
        ),
        (
            "{{ '%02d'|format(instance.index) }} {{ instance.name|tojson }} {{ '<' }}",
            "01 \"db-1\" <",
        ),
    ] {
        assert_eq!(text(source).as_deref(), Ok(expected), "{source}");
    }
}

#[test]
fn mistakes_and_excess_are_refused() {
    let doubled = |step: &str| format!("{{% set a = 'x' %}}{}{{{{ a }}}}", step.repeat(60));
    let cases = [
        ("{{ instance.nmae }}", "undefined value in instance.nmae"),
        ("{{ peers|map(attribute='nmae')|join }}", "undefined value"),
        ("{{ peers|map(attribute='nmae')|list|tojson }}", "undefined value"),
        ("{{ peers|map(attribute='nmae')|list }}", "undefined value"),
        ("{{ instance.nmae|tojson }}", "undefined value"),
        ("{{ [instance.nmae] }}", "undefined value"),
        ("{{ {'a': [instance.nmae]}|tojson }}", "undefined value"),
        ("{{ peers|selectattr('nmae', 'eq', 'db-1')|list }}", "no item has the attribute 'nmae'"),
        ("{{ peers|rejectattr('ports.slq')|list }}", "no item has the attribute 'ports.slq'"),
        ("{{ instance.name }", "syntax error"),
        ("{% if true %}", "syntax error"),
        ("${#list}", "{% raw %}"),
        ("{% include 'other' %}", "unknown statement 'include'"),
        ("{{ 1 // 0 }}", "invalid operation"),
        ("{{ '\\u0000' }}", "NUL"),
        ("{{ 'x' * 70000 }}", "output of all templates"),
        ("{{ 'x' * 99999999 }}", "work of all"),
        (
            "{% for a in range(999) %}{% for b in range(999) %}{% endfor %}{% endfor %}",
            "work of all",
        ),
        ("{% for a in [1] recursive %}{{ loop([[a]]) }}{% endfor %}", "limit"),
        ("{{ range(9999)|join('x' * 999999) }}", "work of all"),
        ("{{ range(9999)|map('default', range(9999), true)|upper }}", "work of all"),
        (&doubled("{% set a = a ~ a %}"), "work of all"),
        (&doubled("{% set a = [a, a, a] %}"), "work of all"),
        (&doubled("{% set a = [a] %}"), "nested deeper"),
        ("{{ [[1] * 9999] * 9999 }}", "cannot be multiplied"),
        ("{{ 9999 * x|default([1]) }}", "cannot be multiplied"),
        ("{{ [[1]]|tojson(999999999999) }}", "too many arguments"),
        ("{{ range(9223372036854775807, -9, -9223372036854775807) }}", "invalid operation"),
        ("{{ 'abc'[::-9223372036854775808] }}", "cannot have a step"),
        ("{% for a in [1] %}{{ loop.cycle() }}{% endfor %}", "methods are not supported"),
        ("{{ '%.65536f'|format(1) }}", "format takes"),
        ("{{ '%(é)f'|format(1) }}", "format takes"),
        ("{% set if = [1] %}", "expected `for NAME"),
        ("{% set _read = dict %}", "reserved"),
        ("{% set a = namespace() %}", "unknown function"),
        (&format!("{{{{ {}1 }}}}", "1+".repeat(9999)), "a tag exceeds"),
        (&format!("{{% if a %}}{}", "{% elif a %}".repeat(999)), "more than 32 blocks"),
    ];
    let wrong = cases.iter().filter_map(|(source, part)| match text(source) {
        Err((1, message)) if message.contains(part) => None,
        other => Some(format!("{source:.80}: {:.200}", format!("{other:?}"))),
    });
    assert_eq!(wrong.collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn the_deepest_template_fits_the_stack_of_a_thread() {
    let tag = format!("{{{{ {}{}1{} }}}}", "(".repeat(8), "- ".repeat(100), ")".repeat(8));
    let source = "{% if 1 %}".repeat(32) + &tag + &"{% endif %}".repeat(32);
    assert_eq!(text(&source).as_deref(), Ok("1"));
}

#[test]
fn the_templates_of_a_start_share_the_limits() {
    for source in ["{{ 'x' * 40000 }}", "{% set a = range(60000) %}"] {
        let mut engine = Engine::new();
        assert_eq!([(); 2].map(|()| engine.render(source, &context! {}).is_ok()), [true, false]);
    }
}
